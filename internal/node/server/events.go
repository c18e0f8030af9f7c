package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/eventlog"
)

const (
	// maxPublishing limits concurrent publish requests. Further ones would only wait for etcd, with their bodies in
	// memory.
	maxPublishing = 64
	// publishTimeout limits the write to etcd.
	publishTimeout = 5 * time.Second
	// topicFullRetryAfter is the Retry-After value, in seconds, for a full topic.
	topicFullRetryAfter = "5"
)

// receiptResponse is the outcome of publishing one event.
type receiptResponse struct {
	ID        string `json:"id"`
	Position  string `json:"position,omitempty"`
	Duplicate bool   `json:"duplicate"`
	Error     string `json:"error,omitempty"`
}

// servePublish handles POST /v1/events/{topic}. It responds after etcd has committed the events.
func (s *server) servePublish(w http.ResponseWriter, r *http.Request) {
	if err := s.Control.CheckTopicRoom(r.Context(), r.PathValue("topic")); err != nil { // before the body is read
		w.Header().Set("Retry-After", topicFullRetryAfter)
		s.writeError(w, httpError{http.StatusTooManyRequests, err.Error()})
		return
	}
	body, err := readPublishBody(w, r)
	switch {
	case err != nil:
		s.writeError(w, err)
	case mediaType(r) == typeBatch:
		s.publishBatch(w, r, body)
	default:
		s.publishEvent(w, r, body)
	}
}

// publishEvent publishes the one event of a request, and sends its receipt.
func (s *server) publishEvent(w http.ResponseWriter, r *http.Request, body []byte) {
	e, err := parseEvent(mediaType(r), r.Header, body)
	if err != nil {
		s.writeError(w, err)
		return
	}
	e.Topic = r.PathValue("topic")
	if key := r.Header.Get("Idempotency-Key"); key != "" {
		if e.OwnID != "" && e.OwnID != key {
			s.writeError(w, badRequest("the event's id is %q and the header Idempotency-Key %q; set only one, or make them equal", e.OwnID, key))
			return
		}
		e.SetID(key)
	}
	receipt := s.publishAdmitted(r.Context(), []events.Event{e})[0]
	status, response := newReceiptResponse(w.Header(), receipt)
	if status == http.StatusServiceUnavailable {
		s.Log.Warn("event not published", "id", receipt.ID, "err", receipt.Err)
	}
	if response.Error != "" {
		s.writeJSON(w, status, struct {
			Error string `json:"error"`
			ID    string `json:"id,omitempty"`
		}{response.Error, response.ID})
		return
	}
	s.writeJSON(w, status, response)
}

// publishAdmitted publishes events within publishTimeout, and returns a receipt for each.
func (s *server) publishAdmitted(ctx context.Context, all []events.Event) []events.Receipt {
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	return s.Control.PublishAdmitted(ctx, all)
}

// newReceiptResponse converts a receipt, and returns the HTTP status that a request with only this event gets. It sets
// Retry-After in h if the topic is full.
func newReceiptResponse(h http.Header, r events.Receipt) (int, receiptResponse) {
	response := receiptResponse{ID: r.ID, Duplicate: r.Duplicate}
	if r.Err == nil {
		response.Position = r.At.String()
		if r.Duplicate {
			return http.StatusOK, response
		}
		return http.StatusCreated, response
	}
	response.Error = r.Err.Error()
	switch {
	case errors.Is(r.Err, events.ErrInvalid):
		return http.StatusBadRequest, response
	case errors.Is(r.Err, events.ErrTooLarge):
		return http.StatusRequestEntityTooLarge, response
	case errors.Is(r.Err, events.ErrFull):
		h.Set("Retry-After", topicFullRetryAfter)
		return http.StatusTooManyRequests, response
	case errors.Is(r.Err, events.ErrConflict):
		return http.StatusConflict, response
	case !errors.Is(r.Err, cluster.ErrRefused) && !errors.Is(r.Err, errNotAttempted):
		response.Error += "; the event may have been published anyway: retry with the same id"
	}
	return http.StatusServiceUnavailable, response
}

// readPublishBody validates a publish request, and returns its body. JSON is converted to UTF-8.
func readPublishBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if _, err := parseQuery(r); err != nil {
		return nil, err
	}
	if err := events.CheckTopic(r.PathValue("topic")); err != nil {
		return nil, badRequest("%v", err)
	}
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return nil, httpError{http.StatusUnsupportedMediaType, fmt.Sprintf("the body is encoded as %s; send it uncompressed", encoding)}
	}
	format, limit := mediaType(r), int64(eventlog.MaxBytes)
	if format == typeBatch {
		limit = maxBatchBytes
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	tooLarge := (*http.MaxBytesError)(nil)
	switch {
	case errors.As(err, &tooLarge):
		return nil, httpError{http.StatusRequestEntityTooLarge, "the body is larger than " + strconv.FormatInt(limit, 10) + " bytes; publish a reference to the data instead"}
	case err != nil:
		return nil, badRequest("read the body: %v", err)
	case strings.HasSuffix(format, "json"):
		if body, err = text.UTF8(body); err != nil {
			return nil, badRequest("read the event: the body %v", err)
		}
	}
	return body, nil
}

// The media types of structured CloudEvents. A body of any other type is the data of one event.
const (
	typeEvent = "application/cloudevents+json"
	typeBatch = "application/cloudevents-batch+json"
)

// mediaType returns the Content-Type of r without parameters, or "" if it is missing or malformed.
func mediaType(r *http.Request) string {
	format, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil {
		return ""
	}
	return format
}

// parseEvent parses a request body as a structured CloudEvent, or as the data of an event whose attributes are in ce-
// headers.
func parseEvent(format string, header http.Header, body []byte) (e events.Event, err error) {
	switch {
	case format == typeEvent:
		if e, err = eventlog.ReadJSON(body); err != nil {
			return e, badRequest("read the CloudEvent: %v", err)
		}
		return e, nil
	case strings.HasPrefix(format, "application/cloudevents"):
		return e, httpError{http.StatusUnsupportedMediaType, fmt.Sprintf("%s is not supported; send %s or %s, or data of any other type", format, typeEvent, typeBatch)}
	case format == "application/x-www-form-urlencoded" || format == "multipart/form-data":
		// curl and browsers send these types by default.
		return e, httpError{http.StatusUnsupportedMediaType, format + " is the media type of forms; set the type of the data: with curl, -H 'Content-Type: application/json'"}
	case strings.HasSuffix(format, "json") && !json.Valid(body) && (len(body) > 0 || header.Get("ce-specversion") == ""):
		return e, badRequest("read the event: its Content-Type is %s, but the body is not JSON", format)
	}
	if e, err = eventlog.ReadHeaders(header, body); err != nil {
		return e, badRequest("read the event's headers: %v", err)
	}
	return e, nil
}

const (
	defaultEventLimit = 20
	maxEventLimit     = 1000
	// maxEventLists limits concurrent listings of events, because each may hold 4 MiB of them.
	maxEventLists    = 2
	eventListTimeout = 20 * time.Second
)

// eventsResponse is a page of a topic's events, in log order. If more follow, Next is the after parameter for the next
// page.
type eventsResponse struct {
	Items []events.Event `json:"items"`
	Next  string         `json:"next,omitempty"`
}

// eventsHandler returns the handler of GET /v1/events/{topic}. Reading etcd takes longer than a query of the loop, so
// it has its own limits.
func (s *server) eventsHandler() http.HandlerFunc {
	return s.limitHandler(maxEventLists, "requests for events", withTimeout(eventListTimeout, s.jsonHandler(s.listEvents)))
}

// listEvents returns the last events of the topic that r names, or those after a position.
func (s *server) listEvents(r *http.Request) (any, error) {
	q, err := parseQuery(r, "after", "limit")
	if err != nil {
		return nil, err
	}
	topic := r.PathValue("topic")
	if err := events.CheckTopic(topic); err != nil {
		return nil, badRequest("%v", err)
	}
	limit, err := ParseLimitParam(q, defaultEventLimit, maxEventLimit)
	if err != nil {
		return nil, err
	}
	var after *events.Position
	if q.Has("after") {
		at, err := eventlog.ParsePosition(q.Get("after"))
		if err != nil {
			return nil, badRequest("%v", err)
		}
		after = &at
	}
	found, err := s.ReadTopic(r.Context(), topic, after, limit)
	if err != nil {
		return nil, err
	}
	response := &eventsResponse{Items: append([]events.Event{}, found.Events...)}
	if n := len(found.Events); found.More && n > 0 {
		response.Next = found.Events[n-1].At.String()
	}
	return response, nil
}
