//go:build linux && e2e

package receivers

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/servertest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/resources/webhook"
)

// stream is the events that one webhook or sink sends to a chain.
type stream struct {
	t      *testing.T
	sender *sender
	chain  *chain
	id     string            // the ID of the resource, the name of its topic, and the path of its URL
	events map[string]string // maps the SHA-256 of each event's body to the event's ID
}

// newStream returns an empty stream that is named after the set-up and the subtest.
func newStream(t *testing.T, s *sender, c *chain) *stream {
	_, name, _ := strings.Cut(t.Name(), "/")
	return &stream{t: t, sender: s, chain: c, id: strings.ReplaceAll(name, "/", "-"), events: map[string]string{}}
}

// addEvent returns the ID and the body of a new event. Every tenth body is larger than net/http's write buffer and than
// an HTTP/2 frame, so that its request takes several writes.
func (s *stream) addEvent() (id, body string) {
	size := 100
	if len(s.events)%10 == 9 {
		size = 40_000
	}
	id = fmt.Sprintf("%s-%d", s.id, len(s.events))
	body = fmt.Sprintf(`{"id":%q,"text":%q}`, id, strings.Repeat("x", size))
	s.events[fmt.Sprintf("%x", sha256.Sum256([]byte(body)))] = id
	return id, body
}

// buildTarget returns the spec fields that webhooks and http sinks have in common.
func (s *stream) buildTarget() object {
	target := object{"url": s.chain.url() + "/" + s.id, "timeout": "5m", "network": object{"proxy": s.chain.forwardProxy}}
	if s.chain.caFile != "" {
		target["tls"] = object{"ca_file": s.chain.caFile}
	}
	return target
}

// createWebhook creates the stream's webhook, with fields overriding the defaults. Retries are quick and the circuit
// breaker is off, so that an event that cannot be delivered soon becomes a dead letter and fails the test.
func (s *stream) createWebhook(fields object) {
	s.t.Helper()
	spec, port := s.buildTarget(), netip.MustParseAddrPort(s.chain.findAddress()).Port()
	maps.Copy(spec, object{
		"topics": []string{s.id}, "start": "oldest", "payload": "raw", "connect_timeout": "5m",
		"network": object{"allow_http": true, "ports": []uint16{port}, "proxy": s.chain.forwardProxy},
		"retry":   object{"schedule": slices.Repeat([]string{"100ms"}, 9)},
		"breaker": object{"failures": 0},
	})
	maps.Copy(spec, fields)
	s.sender.putResource(s.t, "webhook", s.id, spec)
}

// createSink creates an http_poll resource that reads count events from a feed and passes them to an http sink.
func (s *stream) createSink(count int) {
	s.t.Helper()
	items := make([]string, count)
	for i := range items {
		_, items[i] = s.addEvent()
	}
	feed := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, "[%s]", strings.Join(items, ","))
	}))
	s.t.Cleanup(feed.Close)
	sink := s.buildTarget()
	maps.Copy(sink, object{"type": "http", "format": "raw"})
	s.sender.putResource(s.t, "http_poll", s.id, object{
		"url": feed.URL, "timeout": "5m", "interval": "1h", "splay": false, "emit": "items", "id": "data.id", "sink": sink,
	})
}

func (s *stream) publishEvents(count int) {
	s.t.Helper()
	values := map[string]string{}
	for range count {
		id, body := s.addEvent()
		values["topics/"+s.id+"/"+id] = body
	}
	if err := s.sender.fleet.PutAll(s.t.Context(), values); err != nil {
		s.t.Fatal(err)
	}
}

// reloadUnderLoad reloads nginx count times, and publishes events until the last reload has taken effect.
func (s *stream) reloadUnderLoad(count int) {
	s.t.Helper()
	s.waitForRequests(1)
	nginx := s.chain.nginx
	for range count {
		before := nginx.CountReloads()
		nginx.Reload()
		wait.UntilState(s.t, "nginx has reloaded", func() (bool, string) {
			s.publishEvents(10)
			return nginx.CountReloads() > before, "the old workers are not shutting down"
		})
	}
}

// readRequests returns the stream's requests in a server's log.
func (s *stream) readRequests(server *servertest.Server) []logEntry {
	s.t.Helper()
	return slices.DeleteFunc(readLog(s.t, server), func(e logEntry) bool { return e.Path != "/"+s.id })
}

// waitForRequests returns when every server has logged count requests of the stream, complete or not.
func (s *stream) waitForRequests(count int) {
	s.t.Helper()
	for _, server := range s.chain.servers {
		wait.UntilState(s.t, server.Name+" has logged the requests", func() (bool, string) {
			n := len(s.readRequests(server))
			return n >= count, fmt.Sprintf("%d of %d", n, count)
		})
	}
}

// waitForIdle returns the webhook's delivery records once it has no backlog and no event in one of the busy states.
func (s *stream) waitForIdle(busy ...webhook.State) (d webhook.Deliveries) {
	s.t.Helper()
	wait.UntilState(s.t, "the webhook is idle", func() (bool, string) {
		d = s.sender.getDeliveries(s.t, s.id)
		isBusy := slices.ContainsFunc(busy, func(state webhook.State) bool { return d.Counts[state] > 0 })
		return d.Backlog != nil && *d.Backlog == 0 && !isBusy, describeDeliveries(d)
	})
	return d
}

// requireDelivered stops the test unless drm comes to count every event as delivered.
func (s *stream) requireDelivered() {
	s.t.Helper()
	if d := s.waitForIdle(webhook.Sending, webhook.Waiting); len(d.Events) > 0 {
		s.t.Fatalf("of %d events, not all were delivered: %s", len(s.events), describeDeliveries(d))
	}
}

// checkArrivals checks that every event reached the final receiver with its whole body and with drm's User-Agent.
func (s *stream) checkArrivals(allowDuplicates bool) {
	s.t.Helper()
	s.waitForRequests(len(s.events)) // a server may log a request after drm has received the response
	arrivals := map[string]int{}
	var problems []string
	for _, request := range s.readRequests(s.chain.receiver()) {
		arrivals[request.SHA256]++
		if _, known := s.events[request.SHA256]; !known {
			problems = append(problems, fmt.Sprintf("the body is not that of an event: %+v", request))
		} else if !strings.HasPrefix(request.UserAgent, "drm/") {
			problems = append(problems, fmt.Sprintf("the User-Agent is %q", request.UserAgent))
		}
	}
	for digest, id := range s.events {
		if n := arrivals[digest]; n == 0 || n > 1 && !allowDuplicates {
			problems = append(problems, fmt.Sprintf("event %s arrived %d times", id, n))
		}
	}
	reportProblems(s.t, fmt.Sprintf("problems with %d events", len(s.events)), problems)
}

// reportProblems fails the test if there are problems, and shows the first few.
func reportProblems(t *testing.T, title string, problems []string) {
	t.Helper()
	if len(problems) > 0 {
		t.Errorf("%d %s, including:\n%s", len(problems), title, strings.Join(problems[:min(len(problems), 3)], "\n"))
	}
}
