package webhook

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources/internal/httpx"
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
	response, err := s.ask(ctx, http.MethodGet, s.spec.probeURL, s.spec.Headers, newExprEnv(&e), h)
	switch {
	case err != nil:
		return probeUnknown, fmt.Errorf("probe %s: %w", e.ID, err)
	case slices.Contains(s.spec.Probe.Seen, response.Status):
		return probeSeen, nil
	case slices.Contains(s.spec.Probe.Unseen, response.Status):
		return probeUnseen, nil
	}
	return probeUnknown, fmt.Errorf("probe %s: %s answered %d %s, which is neither in probe.seen nor in probe.unseen",
		e.ID, httpx.RedactURL(strings.ReplaceAll(s.spec.probeURL.Outline, "{id}", e.ID)), response.Status, http.StatusText(response.Status))
}

// validate performs the validation handshake with an OPTIONS request. It returns the minimum interval between requests
// that the receiver allows, or 0 if it sets none.
func (s *sender) validate(ctx context.Context, epoch int64) (time.Duration, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	own, err := s.spec.Headers.Read(0)
	if err != nil {
		return 0, fmt.Errorf("validate receiver: %w", err)
	}
	origin := cmp.Or(own.Get(headerOrigin), s.env.Origin)
	h := http.Header{}
	s.setCommonHeaders(h, "", epoch)
	response, err := s.ask(ctx, http.MethodOptions, s.spec.URL, s.spec.listEventlessHeaders(), exprEnv{}, h)
	if err != nil {
		return 0, fmt.Errorf("validate receiver: %w", err)
	}
	allowed := response.Header.Get(headerAllowedOrigin)
	switch {
	case response.Status/100 != 2:
		return 0, fmt.Errorf("validate receiver: OPTIONS returned %d %s; a receiver without the validation handshake needs validate to be \"none\"",
			response.Status, http.StatusText(response.Status))
	case allowed != "*" && !strings.EqualFold(allowed, origin):
		return 0, fmt.Errorf("validate receiver: the receiver does not allow the origin %s (header %s)", origin, headerAllowedOrigin)
	}
	rate, err := strconv.Atoi(response.Header.Get(headerAllowedRate))
	if err != nil || rate < 1 {
		return 0, nil
	}
	return time.Minute / time.Duration(rate), nil
}
