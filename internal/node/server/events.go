package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/text"
)

const (
	// maxPublishing limits concurrent publish requests. Further ones would only wait for etcd, with their bodies in
	// memory.
	maxPublishing = 64
	// publishTimeout limits the write to etcd.
	publishTimeout = 5 * time.Second
	// topicFullRetryAfter is the Retry-After value, in seconds, for a full topic.
	topicFullRetryAfter = "5"
	// maxBatchBytes is the maximum size of a batch of events.
	maxBatchBytes = 8 << 20
)

// receiptResponse is the outcome of publishing one event.
type receiptResponse struct {
	ID        string `json:"id"`
	Position  string `json:"position,omitempty"`
	Duplicate bool   `json:"duplicate"`
	Error     string `json:"error,omitempty"`
}

// batchResponse is the outcome of publishing a batch. Error is set if any event was not published.
type batchResponse struct {
	Error  string            `json:"error,omitempty"`
	Events []receiptResponse `json:"events"`
}

// servePublish handles POST /v1/events/{topic}. It responds after etcd has committed the events.
func (s *server) servePublish(w http.ResponseWriter, r *http.Request) {
	select {
	case s.publishSlots <- struct{}{}:
		defer func() { <-s.publishSlots }()
	default:
		w.Header().Set("Retry-After", "1")
		s.writeError(w, httpError{http.StatusTooManyRequests, "too many concurrent publish requests; try again in a second, or try another node"})
		return
	}
	if err := s.Control.CheckTopicRoom(r.Context(), r.PathValue("topic")); err != nil { // before the body is read
		w.Header().Set("Retry-After", topicFullRetryAfter)
		s.writeError(w, httpError{http.StatusTooManyRequests, err.Error()})
		return
	}
	es, batch, err := readEvents(w, r)
	if err != nil {
		s.writeError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), publishTimeout)
	defer cancel()
	receipts := s.publishValid(ctx, es)
	if slices.ContainsFunc(receipts, func(r events.Receipt) bool { return errors.Is(r.Err, events.ErrFull) }) {
		w.Header().Set("Retry-After", topicFullRetryAfter)
	}
	if batch {
		s.writeBatchResponse(w, receipts)
		return
	}
	status, response := s.newReceiptResponse(receipts[0])
	if response.Error != "" {
		s.writeJSON(w, status, struct {
			Error string `json:"error"`
			ID    string `json:"id,omitempty"`
		}{response.Error, response.ID})
		return
	}
	s.writeJSON(w, status, response)
}

// publishValid publishes the valid events, and returns a receipt for each of all, in order.
func (s *server) publishValid(ctx context.Context, all []parsedEvent) []events.Receipt {
	receipts := make([]events.Receipt, len(all))
	var good []events.Event
	for i, e := range all {
		receipts[i] = (events.Receipt{ID: e.ID, Err: e.err})
		if e.err == nil {
			good = append(good, e.Event)
		}
	}
	published := s.Control.Publish(ctx, good)
	for i := range receipts {
		if receipts[i].Err == nil {
			receipts[i], published = published[0], published[1:]
		}
	}
	return receipts
}

// writeBatchResponse sends the receipts of a batch. The status is 200, or the highest status among the failed events.
func (s *server) writeBatchResponse(w http.ResponseWriter, receipts []events.Receipt) {
	worst, failed := http.StatusOK, 0
	response := batchResponse{Events: []receiptResponse{}}
	for _, r := range receipts {
		status, receipt := s.newReceiptResponse(r)
		response.Events = append(response.Events, receipt)
		if receipt.Error != "" {
			failed++
			worst = max(worst, status)
		}
	}
	if failed > 0 {
		response.Error = fmt.Sprintf("%d of %d events were not published; see the error of each", failed, len(receipts))
	}
	s.writeJSON(w, worst, response)
}

// newReceiptResponse converts a receipt, and returns the HTTP status that a request with only this event gets.
func (s *server) newReceiptResponse(r events.Receipt) (int, receiptResponse) {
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
		return http.StatusTooManyRequests, response
	case errors.Is(r.Err, events.ErrConflict):
		return http.StatusConflict, response
	case !errors.Is(r.Err, cluster.ErrRefused):
		response.Error += "; the event may have been published anyway: retry with the same id"
	}
	s.Log.Warn("event not published", "id", r.ID, "err", r.Err)
	return http.StatusServiceUnavailable, response
}

// readEvents reads and parses the events of a publish request, so that a malformed request is rejected before any
// write. batch reports whether the body is a batch.
func readEvents(w http.ResponseWriter, r *http.Request) (es []parsedEvent, batch bool, err error) {
	if _, err := parseQuery(r); err != nil {
		return nil, false, err
	}
	topic := r.PathValue("topic")
	if err := events.CheckTopic(topic); err != nil {
		return nil, false, badRequest("%v", err)
	}
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return nil, false, httpError{http.StatusUnsupportedMediaType, fmt.Sprintf("the body is encoded as %s; send it uncompressed", encoding)}
	}
	format := mediaType(r)
	batch = format == typeBatch
	limit := int64(events.MaxBytes)
	if batch {
		limit = maxBatchBytes
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	tooLarge := (*http.MaxBytesError)(nil)
	switch {
	case errors.As(err, &tooLarge):
		return nil, false, httpError{http.StatusRequestEntityTooLarge, "the body is larger than " + strconv.FormatInt(limit, 10) + " bytes; publish a reference to the data instead"}
	case err != nil:
		return nil, false, badRequest("read the body: %v", err)
	}
	es, err = parseEvents(format, r.Header, body)
	if err != nil {
		return nil, false, err
	}
	key := r.Header.Get("Idempotency-Key")
	for i := range es {
		es[i].Topic = topic
		if batch || key == "" {
			continue
		}
		if id := es[i].OwnID; id != "" && id != key {
			return nil, false, badRequest("the event's id is %q and the header Idempotency-Key %q; set only one, or make them equal", id, key)
		}
		es[i].SetID(key)
	}
	return es, batch, nil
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

// parsedEvent is an event to publish, or the error that makes it invalid.
type parsedEvent struct {
	events.Event
	err error
}

// parseEvents parses a request body as one structured CloudEvent, a batch, or the data of an event whose attributes are
// in ce- headers. Each event of a batch is validated separately.
func parseEvents(format string, header http.Header, body []byte) ([]parsedEvent, error) {
	if strings.HasSuffix(format, "json") {
		var err error
		if body, err = text.UTF8(body); err != nil {
			return nil, badRequest("read the event: the body %v", err)
		}
	}
	switch {
	case format == typeEvent:
		e, err := events.ReadJSON(body)
		if err != nil {
			return nil, badRequest("read the CloudEvent: %v", err)
		}
		return []parsedEvent{{e, nil}}, nil
	case format == typeBatch:
		var all []json.RawMessage
		if err := json.Unmarshal(body, &all); err != nil {
			return nil, badRequest("read the batch: it is not a JSON array: %v", err)
		}
		batch := make([]parsedEvent, len(all))
		for i, one := range all {
			e, err := events.ReadJSON(one)
			if err != nil {
				err = fmt.Errorf("read event %d of the batch: %w: %w", i+1, events.ErrInvalid, err)
			}
			batch[i] = parsedEvent{e, err}
		}
		return batch, nil
	case strings.HasPrefix(format, "application/cloudevents"):
		return nil, httpError{http.StatusUnsupportedMediaType, fmt.Sprintf("%s is not supported; send %s or %s, or data of any other type", format, typeEvent, typeBatch)}
	case format == "application/x-www-form-urlencoded" || format == "multipart/form-data":
		// curl and browsers send these types by default.
		return nil, httpError{http.StatusUnsupportedMediaType, format + " is the media type of forms; set the type of the data: with curl, -H 'Content-Type: application/json'"}
	case strings.HasSuffix(format, "json") && !json.Valid(body) && (len(body) > 0 || header.Get("ce-specversion") == ""):
		return nil, badRequest("read the event: its Content-Type is %s, but the body is not JSON", format)
	}
	e, err := events.ReadHeaders(header, body)
	if err != nil {
		return nil, badRequest("read the event's headers: %v", err)
	}
	return []parsedEvent{{e, nil}}, nil
}

const (
	defaultEventLimit = 20
	maxEventLimit     = 1000
	// maxEventLists limits concurrent listings of events, because each lists all keys of a topic.
	maxEventLists    = 2
	eventListTimeout = 20 * time.Second
)

// eventsResponse is a page of a topic's events, in log order. If more follow, Next is the after parameter for the next
// page.
type eventsResponse struct {
	Items []events.Event `json:"items"`
	Next  string         `json:"next,omitempty"`
}

// serveEvents handles GET /v1/events/{topic}. Reading etcd takes longer than a query of the loop, so it has its own
// semaphore.
func (s *server) serveEvents(w http.ResponseWriter, r *http.Request) {
	select {
	case s.eventListSlots <- struct{}{}:
		defer func() { <-s.eventListSlots }()
	default:
		w.Header().Set("Retry-After", "1")
		s.writeError(w, httpError{http.StatusTooManyRequests, "too many concurrent requests for events; try again in a second, or try another node"})
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), eventListTimeout)
	defer cancel()
	response, err := s.listEvents(r.WithContext(ctx))
	if err != nil {
		s.writeError(w, err)
		return
	}
	s.writeJSON(w, http.StatusOK, response)
}

// listEvents returns the last events of the topic that r names, or those after a position.
func (s *server) listEvents(r *http.Request) (*eventsResponse, error) {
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
		at, err := events.ParsePosition(q.Get("after"))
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
