package resources

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/webhook"
)

// This file implements the HTTP routes of webhooks. It is separate from package server, which links no
// built-in kind.

const (
	// maxRequests limits concurrent requests to these routes, because each may wait for another node.
	maxRequests = 8
	// requestTimeout limits a request, except the time in which a holder works on a replay or a drop.
	requestTimeout = 10 * time.Second
	// maxBodyBytes is the maximum size of a request body.
	maxBodyBytes = 64 << 10

	defaultLimit = 100
	maxLimit     = 10_000
)

// deliveriesResponse is the delivery state of a webhook's events.
type deliveriesResponse struct {
	cluster.Key
	webhook.Deliveries
	Left int `json:"left,omitempty"` // number of events beyond the limit
}

// actionResponse is the plan of a replay or drop, and the number of events to which it was applied.
type actionResponse struct {
	*webhook.Plan
	Done int `json:"done"`
}

// handlers implements the routes that list, test, replay and drop a webhook's deliveries.
type handlers struct {
	webhooks *webhook.Operator
	control  *control.Client
	slots    chan struct{} // semaphore for requests
}

// deliveryRoutes returns the routes about the deliveries of webhooks.
func deliveryRoutes(webhooks *webhook.Operator, client *control.Client) []server.Route {
	o := &handlers{webhooks, client, make(chan struct{}, maxRequests)}
	return []server.Route{
		{
			Path: "/v1/resources/{kind}/{id}/deliveries", Answer: o.withWebhook(withTimeout(o.listDeliveries)),
			Description: "a webhook's cursor, and its waiting, in-doubt and dead-lettered events; ?state= ?since= ?limit=",
		},
		{
			Path: "/v1/resources/{kind}/{id}/deliveries/{event...}", Answer: o.withWebhook(withTimeout(o.findEvent)),
			Description: "the delivery state of one event of a webhook, by id or topic/id",
		},
		{
			Path: "/v1/resources/{kind}/{id}/test", Answer: o.withWebhook(withTimeout(o.sendTestEvent)), Posts: true,
			Description: "send a test event to a webhook, and return the receiver's response",
		},
		{
			Path: "/v1/resources/{kind}/{id}/replay", Answer: o.withWebhook(o.actionHandler(webhook.Replay)), Posts: true,
			Description: "send events to a webhook now, or again",
		},
		{
			Path: "/v1/resources/{kind}/{id}/drop", Answer: o.withWebhook(o.actionHandler(webhook.Drop)), Posts: true,
			Description: "drop a webhook's waiting, in-doubt or dead-lettered events",
		},
	}
}

// withWebhook wraps a handler that takes a webhook's ID. The wrapper applies the concurrency and size limits,
// rejects other kinds, and maps errors to HTTP statuses.
func (h *handlers) withWebhook(answer func(*http.Request, string) (any, error)) func(*http.Request) (any, error) {
	return func(r *http.Request) (any, error) {
		select {
		case h.slots <- struct{}{}:
			defer func() { <-h.slots }()
		default:
			return nil, server.NewHTTPError(http.StatusTooManyRequests, "too many concurrent requests about deliveries; try again in a second, or try another node")
		}
		r.Body = http.MaxBytesReader(nil, r.Body, maxBodyBytes)
		key, err := server.Key(r)
		if err != nil {
			return nil, err
		}
		if key.Kind != webhook.Kind {
			return nil, server.NewHTTPError(http.StatusNotFound, fmt.Sprintf("%s is of kind %s; only resources of kind %s deliver events", key, key.Kind, webhook.Kind))
		}
		value, err := answer(r, key.ID)
		return value, withHTTPStatus(err, key)
	}
}

// withTimeout limits a handler to requestTimeout.
func withTimeout(answer func(*http.Request, string) (any, error)) func(*http.Request, string) (any, error) {
	return func(r *http.Request, id string) (any, error) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		return answer(r.WithContext(ctx), id)
	}
}

// withHTTPStatus maps the errors of a webhook.Operator to HTTP statuses. It returns other errors unchanged.
func withHTTPStatus(err error, key cluster.Key) error {
	switch {
	case errors.Is(err, webhook.ErrNoEvent):
		return server.NewHTTPError(http.StatusNotFound, err.Error())
	case errors.Is(err, webhook.ErrWrong):
		return badRequest("%v", err)
	case errors.Is(err, webhook.ErrRefused), errors.Is(err, webhook.ErrNotRunning):
		return server.NewHTTPError(http.StatusConflict, err.Error())
	case errors.Is(err, state.ErrUnanswered), errors.Is(err, state.ErrUnconfirmed):
		return server.NewHTTPError(http.StatusGatewayTimeout, fmt.Sprintf("%v; see GET /v1/resources/%s for its state", err, key))
	}
	return err
}

func badRequest(format string, args ...any) error {
	return server.NewHTTPError(http.StatusBadRequest, fmt.Sprintf(format, args...))
}

// listDeliveries returns the recorded deliveries of a webhook, filtered by the query.
func (h *handlers) listDeliveries(r *http.Request, id string) (any, error) {
	q, err := server.Query(r, "state", "since", "limit")
	if err != nil {
		return nil, err
	}
	var states []webhook.State
	if text := q.Get("state"); text != "" {
		if states, err = webhook.ParseStates(text); err != nil {
			return nil, err
		}
	}
	since, err := server.ParseTimeParam("since", q.Get("since"))
	if err != nil {
		return nil, err
	}
	limit, err := server.ParseLimitParam(q, defaultLimit, maxLimit)
	if err != nil {
		return nil, err
	}
	d, err := h.webhooks.ReadDeliveries(r.Context(), id)
	if err != nil {
		return nil, err
	}
	answer := deliveriesResponse{Kind: webhook.Kind, ID: id, Deliveries: d}
	answer.Left = answer.Narrow(states, since, limit)
	return answer, nil
}

// findEvent returns the delivery state of one event.
func (h *handlers) findEvent(r *http.Request, id string) (any, error) {
	if _, err := server.Query(r); err != nil {
		return nil, err
	}
	return h.webhooks.Find(r.Context(), id, r.PathValue("event"))
}

// sendTestEvent returns the receiver's response to a test event. An empty body selects the default event.
func (h *handlers) sendTestEvent(r *http.Request, id string) (any, error) {
	if _, err := server.Query(r); err != nil {
		return nil, err
	}
	var e webhook.TestEvent
	d := json.NewDecoder(r.Body)
	d.DisallowUnknownFields()
	if err := d.Decode(&e); err != nil && !errors.Is(err, io.EOF) || d.More() {
		return nil, badRequest(`the body is neither empty nor {"type": …, "data": …}: %v`, err)
	}
	if err := h.checkRunning(r.Context(), id); err != nil {
		return nil, err
	}
	return h.webhooks.Test(r.Context(), id, e)
}

// checkRunning applies webhook.CheckRunning to the present report of the webhook id.
func (h *handlers) checkRunning(ctx context.Context, id string) error {
	key := cluster.Key{Kind: webhook.Kind, ID: id}
	s, err := h.control.SnapshotFor(ctx, key)
	if err != nil {
		return err
	}
	info, known := s.Resource(key)
	if !known {
		return fmt.Errorf("inspect %s: %w", key, cluster.ErrNoResource)
	}
	reports, err := h.control.Reports(ctx, info)
	if err != nil {
		return err
	}
	return webhook.CheckRunning(&reports[0])
}

// actionHandler returns a handler that makes a webhook's holder replay or drop events. The handler returns once the
// holder has recorded the action, or only returns the plan for a dry run.
func (h *handlers) actionHandler(do webhook.Action) func(*http.Request, string) (any, error) {
	return func(r *http.Request, id string) (any, error) {
		if _, err := server.Query(r); err != nil {
			return nil, err
		}
		choice, dry, err := readChoice(r.Body)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		plan, err := h.webhooks.Plan(ctx, id, do, choice)
		if err != nil || dry {
			return actionResponse{Plan: plan}, err
		}
		if err := h.checkRunning(ctx, id); err != nil {
			return nil, err
		}
		done, err := h.webhooks.Execute(r.Context(), plan)
		return actionResponse{plan, done}, err
	}
}

// readChoice parses the body of a replay or drop request: the selected events, and whether it is a dry run.
func readChoice(body io.Reader) (c webhook.Choice, dry bool, err error) {
	var request struct {
		Events []string      `json:"events"`
		All    webhook.State `json:"all"`
		After  string        `json:"after"`
		Since  string        `json:"since"`
		Until  string        `json:"until"`
		AsOf   int64         `json:"as_of,string"`
		Again  bool          `json:"again"`
		Dry    bool          `json:"dry_run"`
	}
	d := json.NewDecoder(body)
	d.DisallowUnknownFields()
	if err := d.Decode(&request); err != nil || d.More() {
		return c, false, badRequest(`the body is not {"events": […]}, {"all": …}, {"after": …} or {"since": …}, optionally with "dry_run", "as_of" or "again": %v`, err)
	}
	c.Events, c.All, c.AsOf, c.Again = request.Events, request.All, request.AsOf, request.Again
	for _, end := range []struct {
		name, position, time string
		at                   **events.Position
		moment               *time.Time
	}{{"since", request.After, request.Since, &c.After, &c.Since}, {"until", "", request.Until, &c.Until, &c.Before}} {
		if end.position != "" {
			at, err := eventlog.ParsePosition(end.position)
			if err != nil {
				return c, false, badRequest("%v", err)
			}
			*end.at = &at
		}
		*end.moment, err = server.ParseTimeParam(end.name, end.time)
		if err != nil {
			return c, false, err
		}
	}
	return c, request.Dry, nil
}
