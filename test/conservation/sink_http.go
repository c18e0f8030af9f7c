//go:build linux && e2e

package conservation

import (
	"bytes"
	"io"
	"net/http"
	"sync"
)

// httpAnswer is the body with which the http sink rejects everything.
const httpAnswer = "No required SSL certificate was sent"

// httpSink receives one event in each request, and rejects bad messages with 422.
type httpSink struct {
	server      *webServer
	deadLetters bool

	mu        sync.Mutex
	events    [][]byte
	rejecting bool
	hangEnded chan struct{} // nil until the sink hangs
}

func startHTTPSink(s *stage) sink { return newHTTPSink(s, false) }

func startDeadLetterSink(s *stage) sink { return newHTTPSink(s, true) }

func newHTTPSink(s *stage, deadLetters bool) *httpSink {
	h := &httpSink{server: startWebServer(s.t), deadLetters: deadLetters}
	h.server.HandleFunc("POST /", h.receiveEvent)
	return h
}

func (h *httpSink) receiveEvent(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	h.mu.Lock()
	hangEnded := h.hangEnded
	h.mu.Unlock()
	if hangEnded != nil {
		select {
		case <-hangEnded:
		case <-r.Context().Done():
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case err != nil || r.Context().Err() != nil:
		w.WriteHeader(http.StatusServiceUnavailable)
	case h.rejecting:
		http.Error(w, httpAnswer, http.StatusBadRequest)
	case bytes.Contains(body, []byte(`"pad":`)):
		http.Error(w, "unknown field", http.StatusUnprocessableEntity)
	default:
		h.events = append(h.events, body)
	}
}

func (h *httpSink) makeSpec(string) object {
	spec := object{"type": "http", "url": "http://" + h.server.address + "/"}
	if h.deadLetters {
		spec["on_error"], spec["dead_letter"] = "dead_letter", object{"topic": deadLetterTopic}
	}
	return spec
}

func (h *httpSink) readEvents() (events [][]byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	events, h.events = h.events, nil
	return events
}

func (h *httpSink) rejectAll() func() {
	h.setRejecting(true)
	return func() { h.setRejecting(false) }
}

func (h *httpSink) setRejecting(rejecting bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.rejecting = rejecting
}

func (h *httpSink) goDown() func() {
	h.server.stop()
	return h.server.start
}

func (h *httpSink) hang() func() {
	ended := make(chan struct{})
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hangEnded = ended
	return func() { close(ended) }
}
