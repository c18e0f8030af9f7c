package webhook

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
)

// probeResult is the receiver's answer to whether it has an event.
type probeResult int

const (
	probeUnknown probeResult = iota // no response, or a status in neither probe.seen nor probe.unseen
	probeSeen
	probeUnseen
)

// probe requests probe.url to find out whether the receiver has e. It returns an error exactly if the result is
// probeUnknown.
func (s *sender) probe(ctx context.Context, e events.Event, epoch int64) (probeResult, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	h := http.Header{}
	s.setCommonHeaders(h, e.Extensions["traceparent"], epoch)
	response, err := s.ask(ctx, http.MethodGet, &s.spec.probes, newExprEnv(&e), h)
	switch {
	case err != nil:
		return probeUnknown, fmt.Errorf("probe %s: %w", e.ID, err)
	case slices.Contains(s.spec.Probe.Seen, response.Status):
		return probeSeen, nil
	case slices.Contains(s.spec.Probe.Unseen, response.Status):
		return probeUnseen, nil
	}
	return probeUnknown, fmt.Errorf("probe %s: %s answered %d %s, which is neither in probe.seen nor in probe.unseen",
		e.ID, resources.RedactURL(strings.ReplaceAll(s.spec.Probe.URL, "{id}", e.ID)), response.Status, http.StatusText(response.Status))
}
