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

// knowledge is what a receiver says of an event.
type knowledge int

const (
	unknown knowledge = iota // it gave no answer, or none of those that the spec explains
	seen
	unseen
)

// probe asks the receiver whether it has seen an event. With unknown comes why.
func (s *sender) probe(ctx context.Context, e events.Event, epoch int64) (knowledge, error) {
	ctx, cancel := s.limit(ctx)
	defer cancel()
	h := http.Header{}
	s.about(h, e.Extensions["traceparent"], epoch)
	if err := s.spec.fillHeaders(h, cacheTerms(e)); err != nil {
		return unknown, fmt.Errorf("probe %s: %w", e.ID, err)
	}
	url := strings.ReplaceAll(s.spec.Probe.URL, "{id}", e.ID)
	answer, err := s.poster.Ask(ctx, http.MethodGet, url, h)
	switch {
	case err != nil:
		return unknown, fmt.Errorf("probe %s: %w", e.ID, err)
	case slices.Contains(s.spec.Probe.Seen, answer.Status):
		return seen, nil
	case slices.Contains(s.spec.Probe.Unseen, answer.Status):
		return unseen, nil
	}
	return unknown, fmt.Errorf("probe %s: %s answered %d %s, which is neither in probe.seen nor in probe.unseen",
		e.ID, resources.RedactURL(url), answer.Status, http.StatusText(answer.Status))
}
