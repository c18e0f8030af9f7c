//go:build linux

package conservation

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/certtest"
)

// httpAnswer is the body with which the http sink rejects everything.
const httpAnswer = "No required SSL certificate was sent"

// slowResponse is how long a slow sink takes for a request, which is longer than the pace of the sources.
const slowResponse = 3 * pace

// httpSink receives each feed's events at a path of its own, and rejects a request that has a bad message with 422.
type httpSink struct {
	server *webServer
	fields object // of the spec

	mu        sync.Mutex
	events    []rawEvent
	slow      bool
	rejecting bool
	gateway   gatewayFault
	crashesOn func(body []byte) bool // selects the requests that get a 500; may be nil
	hangEnded chan struct{}          // nil until the sink hangs

	rejectsOn func(path string, batch []json.RawMessage) bool // selects the requests that get a 400; may be nil
	withholds func(json.RawMessage) bool                      // selects the events that get no answer; may be nil
}

// gatewayFault says when the application behind a gateway dies, so that the response is 502.
type gatewayFault int

const (
	neverDies gatewayFault = iota
	diesBeforeWork
	diesAfterWork
)

func startHTTPSink(s *stage) sink { return newHTTPSink(startWebServer(s.t, nil), nil) }

func startBatchSink(s *stage) sink {
	return newHTTPSink(startWebServer(s.t, nil), object{"batch": object{"max": 20}})
}

func startDeadLetterSink(s *stage) sink {
	return newHTTPSink(startWebServer(s.t, nil), object{"on_error": "dead_letter", "dead_letter": object{"topic": deadLetterTopic}})
}

func startHTTP2Sink(s *stage) sink {
	return newHTTPSink(startWebServer(s.t, certtest.New(s.t, s.t.TempDir())), nil)
}

func newHTTPSink(server *webServer, fields object) *httpSink {
	h := &httpSink{server: server, fields: fields}
	h.server.HandleFunc("POST /", h.receiveEvent)
	return h
}

func (h *httpSink) receiveEvent(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	h.mu.Lock()
	hangEnded, slow := h.hangEnded, h.slow
	h.mu.Unlock()
	if slow {
		_ = times.Sleep(r.Context(), slowResponse) // the context is checked below
	}
	if hangEnded != nil {
		select {
		case <-hangEnded:
		case <-r.Context().Done():
		}
	}
	if h.respond(w, r, body, err) {
		<-r.Context().Done()
	}
}

// respond accepts or refuses a request whose body was read with the error err. It reports whether the answer must be
// withheld.
func (h *httpSink) respond(w http.ResponseWriter, r *http.Request, body []byte, err error) (withheld bool) {
	batch := []json.RawMessage{body}
	if bytes.HasPrefix(body, []byte("[")) {
		_ = json.Unmarshal(bytes.Clone(body), &batch) // if it fails, so does stage.recordEvents
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case err != nil || r.Context().Err() != nil:
		w.WriteHeader(http.StatusServiceUnavailable)
	case h.rejecting || h.rejectsOn != nil && h.rejectsOn(r.URL.Path, batch):
		http.Error(w, httpAnswer, http.StatusBadRequest)
	case h.crashesOn != nil && h.crashesOn(body):
		w.WriteHeader(http.StatusInternalServerError)
	case hasBadMessage(body):
		http.Error(w, "unknown field", http.StatusUnprocessableEntity)
	case h.gateway == diesBeforeWork:
		w.WriteHeader(http.StatusBadGateway)
	default:
		for _, text := range batch {
			h.events = append(h.events, rawEvent{r.URL.Path[1:], text})
		}
		if h.gateway == diesAfterWork {
			w.WriteHeader(http.StatusBadGateway)
		}
		return h.withholds != nil && slices.ContainsFunc(batch, h.withholds)
	}
	return false
}

func hasBadMessage(body []byte) bool { return bytes.Contains(body, []byte(`"pad":`)) }

func (h *httpSink) makeSpec(id string) object {
	spec := object{"type": "http", "url": "http://" + h.server.address + "/" + id}
	if ca := h.server.ca; ca != nil {
		spec["url"], spec["tls"] = "https://"+h.server.address+"/"+id, object{"ca_file": ca.Cert("ca")}
	}
	maps.Copy(spec, h.fields)
	return spec
}

func (h *httpSink) readEvents() (events []rawEvent) {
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

func (h *httpSink) setSlow(slow bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.slow = slow
}

func (h *httpSink) setRejectsOn(selects func(path string, batch []json.RawMessage) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.rejectsOn = selects
}

func (h *httpSink) setWithholding(selects func(json.RawMessage) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.withholds = selects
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
