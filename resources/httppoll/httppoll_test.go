package httppoll

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// State passes to the next holder: a 304 stays a 304, and delivered items are not repeated. A spec with a different
// request starts over.
func TestStatePassesToTheNextHolder(t *testing.T) {
	rig := newRig(t)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"v1"`)
		if r.Header.Get("If-None-Match") == `"v1"` {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		fmt.Fprint(w, `[1, 2]`)
	})
	for name, fields := range map[string]string{"changed": "", "items": `, "emit": "items"`} {
		want := map[string]int{"changed": 1, "items": 2}[name]
		for run := range 3 {
			h := rig.startPoller(name, s.spec(t, fields+[]string{"", "", `, "conditional": false`}[run]))
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
			s.mu.Lock()
			tag := s.asked[len(s.asked)-1].Header.Get("If-None-Match")
			s.mu.Unlock()
			if got := rig.takeOutput(); len(got) != want || (tag != "") != (run == 1) {
				t.Errorf("%s, run %d: %v with If-None-Match %q", name, run, got, tag)
			}
			want = 0
		}
		h := rig.startPoller(name, s.spec(t, fields+`, "hash_ignore": ["x"]`))
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if got := rig.takeOutput(); len(got) != map[string]int{"changed": 1}[name] {
			t.Errorf("%s, another question: %v", name, got)
		}
	}
}

// A spec that is put again, changed or not, is polled immediately, despite its interval and any requested delay. The
// old validators are not sent, because headers and auth are not recorded and may change the response. A move triggers
// none of this.
func TestPutAgain(t *testing.T) {
	rig := newRig(t)
	asked := make(chan struct{}, 9)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		asked <- struct{}{}
		w.Header().Set("Last-Modified", "Fri, 01 May 2026 00:00:00 GMT")
		w.Header().Set("X-Poll-Interval", "3600")
		if r.Header.Get("If-Modified-Since") != "" {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		fmt.Fprint(w, "of "+r.Header.Get("X-Tenant"))
	})
	claim := func(rev int64, tenant string) cluster.Claim {
		// with this name, the first poll is 48µs after the put
		c := rig.claim("put-5471", s.spec(t, `, "interval": "24h", "headers": {"X-Tenant": "`+tenant+`"}`))
		c.SpecRev = rev
		return c
	}
	for i, step := range []struct {
		rev          int64
		tenant, want string
		moved        bool
	}{{5, "a", "of a", false}, {5, "a", "", true}, {6, "b", "of b", false}, {6, "b", "", true}, {7, "b", "", false}} {
		h, err := rig.newPoller(t.Context(), claim(step.rev, step.tenant))
		if err != nil {
			t.Fatal(err)
		}
		if waits := time.Until(h.store.record.Until) > 50*time.Minute; waits != step.moved || h.store.record.At.IsZero() == step.moved {
			t.Fatalf("step %d: the last poll is %+v", i, h.store.record.LastPoll)
		}
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		<-asked
		if got := strings.Join(rig.takeOutput(), " "); !strings.Contains(got, step.want) || step.want == "" && got != "" {
			t.Errorf("step %d brought %s", i, got)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	c := claim(8, "b")
	go func() { ended <- rig.Run(ctx, c) }()
	<-asked
	cancel()
	<-ended
}

// A holder that loses its claim between delivery and recording stores nothing. Its successor uses the same cursor and
// resends the messages with the same ids, so there are duplicates but no loss.
func TestEndBetweenSinkAndRecord(t *testing.T) {
	t.Parallel()
	rig := newRig(t)
	source := serve(t, routes(map[string]string{"/l?since=0": `{"l": [{"id": "a"}, {"id": "b"}], "at": 2}`, "/l?since=2": `{"l": [{"id": "c"}], "at": 3}`}))
	receiver := serve(t, func(http.ResponseWriter, *http.Request) { rig.claim("a", "") })
	spec := source.spec(t, fmt.Sprintf(`, "emit": "items", "items": "data.l", "id": "data.id", "cursor": {"param": "since", "extract": "data.at", "initial": "0"},
		"sink": {"type": "http", "url": %q}`, receiver.URL))
	if err := pollOnce(rig.startPoller("a", spec)); !errors.Is(err, state.ErrFenced) {
		t.Fatalf("the first holder: %v", err)
	}
	receiver.setHandler(respondWith(""))
	h := rig.startPoller("a", spec)
	for range 2 {
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
	}
	var ids []string
	for _, r := range receiver.asked {
		_, id, _ := strings.Cut(r.Header.Get("Webhook-Id"), "-") // the id starts with the resource
		ids = append(ids, id)
	}
	if got, asked := strings.Join(ids, " "), strings.Join(source.queries(), " "); got != "a b a b c" || asked != "/l?since=0 /l?since=0 /l?since=2" {
		t.Errorf("the receiver got %s from %s", got, asked)
	}
}

// While the sink is blocked, polling stops and only one page is pending. The state reports this until the sink accepts
// a message.
func TestSinkDown(t *testing.T) {
	t.Parallel()
	rig := newRig(t)
	var n atomic.Int32
	source := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, "[%d]", n.Add(1)) })
	asked := sync.OnceValue(time.Now)
	took := make(chan string, 99)
	var back atomic.Bool
	receiver := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		// for five intervals, and until the state is reported
		if !back.Load() && (time.Since(asked()) < 500*time.Millisecond || rig.state("a").State != control.StateSinkBlocked) {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		back.Store(true)
		took <- strings.Join(source.queries(), " ") + " " + rig.state("a").State
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	claim := rig.claim("a", source.spec(t, fmt.Sprintf(
		`, "interval": "100ms", "emit": "items", "sink": {"type": "http", "url": %q, "retry": {"initial": "10ms", "max": "20ms"}}`, receiver.URL)))
	go func() { ended <- rig.Run(ctx, claim) }()
	for _, want := range []string{"/l " + control.StateSinkBlocked, "/l " + control.StateReady} {
		if got := <-took; got != want {
			t.Errorf("asked for, and in state: %s; want %s", got, want)
		}
	}
	cancel()
	<-ended
}

// A run polls on schedule and never concurrently, continues the previous holder's backoff, and returns as soon as its
// context ends, even during a request. A successful poll that finds nothing new writes nothing.
func TestRun(t *testing.T) {
	t.Parallel()
	rig := newRig(t)
	var under, most, polls atomic.Int32
	hang := make(chan struct{})
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		most.Store(max(most.Load(), under.Add(1)))
		defer under.Add(-1)
		switch polls.Add(1) {
		case 2: // takes longer than an interval
			_ = fence.Wait(r.Context(), 250*time.Millisecond)
		case 10:
			close(hang)
			<-r.Context().Done()
			return
		}
		fmt.Fprint(w, `["same"]`)
	})
	claim := rig.claim("a", s.spec(t, `, "interval": "100ms", "splay": false, "emit": "items", "host_limit": {"concurrency": 9}`))
	claim.Past = &cluster.Condition{State: control.StateBackingOff, Err: errors.New("before"), Attempts: 2, NextTry: time.Now().Add(300 * time.Millisecond)}
	ctx, cancel := context.WithCancelCause(t.Context())
	ended := make(chan error, 1)
	began := time.Now()
	go func() { ended <- rig.Run(ctx, claim) }()
	<-hang
	if took := time.Since(began); took < time.Second || most.Load() != 1 {
		t.Errorf("10 polls took %s, %d at once", took, most.Load())
	}
	over := errors.New("over")
	cancel(over)
	if err := <-ended; !errors.Is(err, over) {
		t.Error(err)
	}
	if c := rig.state("a"); c.State != control.StateReady && c.State != control.StateBehind { // as on a busy machine
		t.Errorf("it is %s (%v)", c.State, c.Err)
	}
	if got := rig.takeOutput(); len(got) != 1 {
		t.Errorf("%v", got)
	}
	revs := map[int64]bool{}
	err := rig.store.List(t.Context(), lease.Range{Below: "state/"}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			revs[r.Rev] = true
			if r.Rev != r.Created {
				t.Errorf("%s was written more than once", r.Path)
			}
		}
		return nil
	})
	if err != nil || len(revs) != 1 {
		t.Errorf("%d writes, %v", len(revs), err)
	}
}

// host_limit.rate applies to the whole cluster: a node that sees two nodes uses half of it.
func TestHostRate(t *testing.T) {
	rig := newRig(t)
	rig.env.ConnectLimiter = pacing.NewConnectLimiter(func() int { return 2 }, rig.env.Meter)
	s := serve(t, respondWith("same"))
	h := rig.startPoller("a", s.spec(t, `, "host_limit": {"rate": "20/s"}`))
	began := time.Now()
	for range 4 {
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
	}
	if took := time.Since(began); took < 300*time.Millisecond {
		t.Errorf("4 requests took %s; want 300ms at least", took)
	}
}

// Many runs share the concurrency limit of one host.
func TestHostLimit(t *testing.T) {
	rig := newRig(t)
	var under, most, polls atomic.Int32
	done := make(chan struct{})
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		most.Store(max(most.Load(), under.Add(1)))
		_ = fence.Wait(r.Context(), 5*time.Millisecond) // simulates a slow server
		fmt.Fprint(w, "same")
		under.Add(-1)
		if polls.Add(1) == 100 {
			close(done)
		}
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for i := range 20 {
		claim := rig.claim(fmt.Sprint(i), s.spec(t, `, "interval": "100ms", "splay": false, "host_limit": {"concurrency": 3}`))
		running.Go(func() { _ = rig.Run(ctx, claim) })
	}
	<-done
	cancel()
	running.Wait()
	if most.Load() > 3 {
		t.Errorf("%d requests at once", most.Load())
	}
}
