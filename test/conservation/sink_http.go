//go:build linux && e2e

package conservation

import (
	"bytes"
	"io"
	"net/http"
	"sync"

	"github.com/drm-cluster/drm/test/certtest"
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
	gateway   gatewayFault
	hangEnded chan struct{} // nil until the sink hangs
}

// gatewayFault says when the application behind a gateway dies, so that the response is 502.
type gatewayFault int

const (
	neverDies gatewayFault = iota
	diesBeforeWork
	diesAfterWork
)

func startHTTPSink(s *stage) sink { return newHTTPSink(startWebServer(s.t, nil), false) }

func startDeadLetterSink(s *stage) sink { return newHTTPSink(startWebServer(s.t, nil), true) }

func startHTTP2Sink(s *stage) sink {
	return newHTTPSink(startWebServer(s.t, certtest.New(s.t, s.t.TempDir())), false)
}

func newHTTPSink(server *webServer, deadLetters bool) *httpSink {
	h := &httpSink{server: server, deadLetters: deadLetters}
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
	case h.gateway == diesBeforeWork:
		w.WriteHeader(http.StatusBadGateway)
	default:
		h.events = append(h.events, body)
		if h.gateway == diesAfterWork {
			w.WriteHeader(http.StatusBadGateway)
		}
	}
}

func (h *httpSink) makeSpec(string) object {
	spec := object{"type": "http", "url": "http://" + h.server.address + "/"}
	if ca := h.server.ca; ca != nil {
		spec["url"], spec["tls"] = "https://"+h.server.address+"/", object{"ca_file": ca.Cert("ca")}
	}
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

func (h *httpSink) setGateway(fault gatewayFault) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.gateway = fault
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
