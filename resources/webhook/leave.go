package webhook

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Whether to ask a receiver for leave.
const (
	validateNone    = "none"
	validateOptions = "options" // as the CloudEvents specification for webhooks has it, section 4
)

// Headers of the question and its answer.
const (
	headerOrigin        = "Webhook-Request-Origin"
	headerAllowedOrigin = "Webhook-Allowed-Origin"
	headerAllowedRate   = "Webhook-Allowed-Rate" // requests a minute, or *
)

// setOriginHeader says for whom an event is sent to a receiver that was asked for leave. The headers of the spec may have
// another name for that.
func (s *sender) setOriginHeader(h http.Header) {
	if s.spec.Validate != validateNone && !s.spec.Target.Headers.Has(headerOrigin) {
		h.Set(headerOrigin, s.origin)
	}
}

// validate asks the receiver for leave to send it events. It returns how long to leave between two at the least: 0 if
// the receiver doesn't say.
func (s *sender) validate(ctx context.Context, epoch int64) (time.Duration, error) {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	h := http.Header{}
	s.setCommonHeaders(h, "", epoch)
	own, err := s.spec.Target.Headers.Read()
	if err != nil {
		return 0, fmt.Errorf("ask for leave to send: %w", err)
	}
	origin := cmp.Or(own.Get(headerOrigin), s.origin)
	response, err := s.poster.Ask(ctx, http.MethodOptions, s.spec.URL, h)
	if err != nil {
		return 0, fmt.Errorf("ask for leave to send: %w", err)
	}
	allowed := response.Header.Get(headerAllowedOrigin)
	switch {
	case response.Status/100 != 2:
		return 0, fmt.Errorf("ask for leave to send: OPTIONS was answered with %d %s; a receiver that knows nothing of it needs validate to be \"none\"",
			response.Status, http.StatusText(response.Status))
	case allowed != "*" && !strings.EqualFold(allowed, origin):
		return 0, fmt.Errorf("ask for leave to send: the receiver does not allow it to %s (header %s)", origin, headerAllowedOrigin)
	}
	rate, err := strconv.Atoi(response.Header.Get(headerAllowedRate))
	if err != nil || rate < 1 {
		return 0, nil
	}
	return time.Minute / time.Duration(rate), nil
}
