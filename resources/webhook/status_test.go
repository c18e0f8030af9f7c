package webhook

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/notice"
)

// A webhook publishes one notice each when it fails, recovers, makes a dead letter and is disabled.
func TestNotices(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	reported := make(chan events.Event, 9)
	r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
		for _, e := range es {
			reported <- e
		}
		return make([]events.Receipt, len(es))
	}
	answers := make(chan int, 9)
	copies := make(chan struct{}, 9)
	rec := newReceiver(t, func(w http.ResponseWriter, q *http.Request) {
		if q.URL.Path == "/hook" {
			w.WriteHeader(<-answers)
		} else {
			copies <- struct{}{}
		}
	})
	expect := func(topic, kind, state, event string) {
		t.Helper()
		select {
		case e := <-reported:
			var n notice.Data
			if err := json.Unmarshal(e.Data, &n); err != nil {
				t.Fatal(err)
			}
			if e.Topic != topic || e.Type != kind || n.State != state || n.Event != event || n.Resource != "webhook/w" || e.Source != "drm/webhook/w" {
				t.Errorf("got %s %s %s; want %s %s %s %s", e.Topic, e.Type, e.Data, topic, kind, state, event)
			}
		case <-r.ctx.Done():
			t.Fatalf("no notice of %s", kind)
		}
	}
	r.publish(0, 3)
	r.hold("w", rec.URL+"/hook", `, "concurrency": 1, "notify": {"topic": "ops"}, "breaker": {"failures": 1, "open_for": "100ms"},
		"dead_letter": {"topic": "lost", "url": "`+rec.URL+`/lost"}, "retry": {"schedule": ["100ms"], "on_status": ["503"]}`)
	answers <- http.StatusServiceUnavailable
	expect("ops", "drm.webhook.failing", stateFailing, "")
	answers <- http.StatusOK
	expect("ops", "drm.webhook.recovered", stateReady, "")
	answers <- http.StatusBadRequest
	seen := map[string]bool{}
	for range 2 { // the copy and the state, in any order
		e := <-reported
		seen[e.Topic+" "+e.Type] = true
	}
	if !seen["lost drm.webhook.dead_letter"] || !seen["ops drm.webhook.failing"] {
		t.Errorf("told %v", seen)
	}
	answers <- http.StatusGone
	expect("ops", "drm.webhook.disabled", stateDisabled, "")
	select {
	case <-copies:
	case <-r.ctx.Done():
		t.Error("no copy of the dead letter was posted")
	}
}

// logBuffer collects log output. It is safe for concurrent use.
type logBuffer struct {
	mu    sync.Mutex
	lines strings.Builder
}

func (j *logBuffer) Write(line []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.lines.Write(line)
}

func (j *logBuffer) has(text string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Contains(j.lines.String(), text)
}

// The first failed attempt shows immediately in the status, the log and the metrics. Deleted dead letters show until an
// operator makes room, even if other events are delivered meanwhile.
func TestFailuresAndLossesAreReported(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	reported := &logBuffer{}
	r.runner.env.Log = slog.New(slog.NewTextHandler(reported, nil))
	answers := make(chan int, 9)
	rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(<-answers) })
	r.publish(0, 4)
	h := r.hold("w", rec.URL, `, "concurrency": 1, "dead_letter": {"max": 1}, "retry": {"on_status": ["503"]}`)
	answers <- http.StatusBadRequest
	if err := h.awaitState(stateFailing); !strings.Contains(err.Error(), "the receiver answered 400") || !reported.has("the webhook is failing") {
		t.Errorf("after one attempt in vain it shows %v", err)
	}
	wait.UntilState(t, "one attempt is counted as 4xx", func() (bool, string) {
		attempts := r.count.Counts("drm_delivery_attempts_total", "result")
		return maps.Equal(attempts, map[string]int{metrics.Status4xx: 1}), fmt.Sprint(attempts)
	})
	answers <- http.StatusBadRequest
	answers <- http.StatusBadRequest
	answers <- http.StatusOK
	if err := h.awaitState(stateMissed); !strings.Contains(err.Error(), "2 dead letters were deleted") || !reported.has("dead letters were deleted") {
		t.Errorf("after three dead letters, of which one is kept, it shows %v", err)
	}
	r.put(cluster.AskPath(h.claim.Key, "1"), `{"do": "drop", "all": "dead"}`)
	_ = h.awaitState(stateReady)
}

// If a flag of this node blocks the receiver, the reported error indicates that another node may reach it.
func TestAnotherNodeMayReachTheReceiver(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	r.runner.env.HTTP = httpclient.NewPools(&egress.Guard{}, nil) // the strictest
	t.Cleanup(r.runner.env.HTTP.Close)
	rec := newReceiver(t, respondStatus(http.StatusOK))
	r.publish(0, 1)
	if err := r.hold("w", rec.URL, "").awaitState(stateFailing); !cluster.IsNotHere(err) || !strings.Contains(err.Error(), "--egress-allow-loopback") {
		t.Errorf("it shows %v", err)
	}
	if n := len(rec.counts()); n != 0 {
		t.Errorf("%d events came", n)
	}
}

// The failure notice is published after a while, even if nothing else happens.
func TestIdleWebhookPublishesItsFailureNotice(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	reported := make(chan string, 9)
	r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
		reported <- es[0].Type
		return make([]events.Receipt, len(es))
	}
	rec := newReceiver(t, respondStatus(http.StatusServiceUnavailable))
	r.publish(0, 1)
	r.hold("w", rec.URL, `, "notify": {"topic": "ops"}, "breaker": {"failures": 0, "open_for": "100ms"}, "retry": {"schedule": ["1h"]}`)
	select {
	case kind := <-reported:
		if kind != "drm.webhook.failing" || len(rec.counts()) != 1 {
			t.Errorf("reported %s after %v", kind, rec.counts())
		}
	case <-r.ctx.Done():
		t.Error("no notice was published")
	}
}

// A copy of a dead letter is always signed, but carries credentials only to the webhook's own receiver.
func TestCopiesShowNoCredentials(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	copies := make(chan http.Header, 9)
	take := func(w http.ResponseWriter, q *http.Request) {
		if q.URL.Path == "/lost" {
			copies <- q.Header
		} else {
			w.Header().Set("Webhook-Delivery", "abort-message")
			w.WriteHeader(http.StatusBadRequest)
		}
	}
	rec := newReceiver(t, take)
	r.publish(0, 1)
	for id, to := range map[string]string{"own": rec.URL, "other": strings.Replace(rec.URL, "127.0.0.1", "localhost", 1)} {
		r.hold(id, rec.URL, `, "auth": {"type": "bearer", "token": "hush"}, "headers": {"X-Key": "hush", "User-Agent": "shop"}, "dead_letter": {"url": "`+to+`/lost"},
			"signing": {"keys": [{"secret": "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"}]}`)
		select {
		case h := <-copies:
			if shown := h.Get("Authorization") != "" && h.Get("X-Key") != ""; shown != (id == "own") || h.Get("Webhook-Signature") == "" {
				t.Errorf("the copy to its %s host has %v", id, h)
			}
			if agent := h.Get("User-Agent"); (agent == "shop") != (id == "own") {
				t.Errorf("the copy to its %s host has the User-Agent %q, want the spec's only at its own host", id, agent)
			}
		case <-r.ctx.Done():
			t.Fatal("no copy came")
		}
	}
}

// Refused credentials add auth_failed to failing, unless a login has accepted them. The recovery is published after the
// spec was edited.
func TestNoticesOfRefusedCredentials(t *testing.T) {
	t.Parallel()
	checkNoticesOf401(t, "", "drm.webhook.failing", "drm.webhook.auth_failed")
	checkNoticesOf401(t, `, "auth": {"type": "login", "url": "URL/token", "token": "'fresh'"}`, "drm.webhook.failing")
}

// checkNoticesOf401 expects the given notices of a webhook that gets 401, and then its recovery.
func checkNoticesOf401(t *testing.T, fields string, failures ...string) {
	r := newRig(t, etcdtest.Start(t).Endpoints())
	published := make(chan string, 9)
	var ids sync.Map
	r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
		if _, duplicate := ids.LoadOrStore(es[0].ID, true); !duplicate {
			published <- es[0].Type
		}
		return make([]events.Receipt, len(es))
	}
	expect := func(want string) {
		t.Helper()
		select {
		case got := <-published:
			if got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		case <-r.ctx.Done():
			t.Fatalf("no %s", want)
		}
	}
	r.publish(0, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/token" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	t.Cleanup(receiver.Close)
	h := r.hold("w", receiver.URL, `, "notify": {"topic": "ops"}`+strings.Replace(fields, "URL", receiver.URL, 1))
	for _, failure := range failures {
		expect(failure)
	}
	h.stop()
	_ = h.wait()
	r.hold("w", newReceiver(t, respondStatus(http.StatusOK)).URL, `, "notify": {"topic": "ops"}`)
	expect("drm.webhook.recovered")
}

// A webhook reports requests without an answer to its node, puts off a move while one is in flight, and withdraws the
// report after any answer.
func TestUnansweredRequestsAreReported(t *testing.T) {
	t.Parallel()
	s, answer := newNodeFixture(t), make(chan struct{})
	var requests atomic.Int32
	rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
		<-answer
		w.WriteHeader(http.StatusInternalServerError)
	})
	s.publish(0, 1)
	s.hold(rec, "", nil)
	if got := stall.Find(s.awaitState(stateFailing).Err); !got.Unanswered.HasBegun() || got.Pinned {
		t.Fatalf("after a hang-up it reports %+v, want an unanswered request, and a move allowed", got)
	}
	s.publish(1, 2)
	got := stall.Find(s.awaitState(stateFailing).Err)
	close(answer)
	if !got.Pinned {
		t.Errorf("during a request it reports %+v, want a move put off", got)
	}
	if got := stall.Find(s.awaitState(stateFailing).Err); got.Unanswered.HasBegun() {
		t.Errorf("after a 500 it reports %+v, want no unanswered request", got)
	}
}

// Errors are exempt from the log's rate limit, so a webhook must not log one for each deleted dead letter.
func TestEvictionsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	s, log := newEditFixture(t), &logBuffer{}
	s.runner.env.Log = slog.New(slog.NewTextHandler(log, nil))
	s.edit(`, "retry": {"on_status": []}, "dead_letter": {"max": 1}, "concurrency": 1`)
	s.emit("t/bad1", "t/bad2", "t/bad3")
	s.sync("t/bad4")
	s.stop()
	if got := strings.Count(log.lines.String(), "dead letters were deleted"); got != 1 {
		t.Errorf("want 1 line about deleted dead letters, got %d", got)
	}
}
