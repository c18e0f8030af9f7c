package webhook

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// nodeFixture has the parts of a node that webhooks need, on a real etcd, and collects the reported conditions.
type nodeFixture struct {
	t          testing.TB
	ctx        context.Context
	store      *lease.Store
	runner     *Runner
	conditions chan cluster.Condition
	count      *metertest.Series
}

func newNodeFixture(t testing.TB) *nodeFixture {
	t.Helper()
	store, batcher := statetest.Open(t, lease.Config{Endpoints: etcdtest.Start(t).Endpoints()})
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	s := &nodeFixture{t: t, ctx: ctx, store: store, conditions: make(chan cluster.Condition, 1000), count: metertest.New()}
	log, pools := eventlog.Open(store, eventlog.Options{}), httpclient.NewPools(&egress.Guard{AllowLoopback: true}, nil)
	t.Cleanup(pools.Close)
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait() })
	batches := make(chan cluster.Batch)
	running.Go(func() { defer close(batches); _ = store.Follow(ctx, batches) })
	<-batches
	running.Go(func() {
		for range batches {
		}
	})
	running.Go(func() { _ = log.Run(ctx) })
	c := kindenv.Offline()
	c.Guard.AllowLoopback, c.Topics, c.Batcher = true, log, batcher
	c.Meter = s.count.Meter
	s.runner = New(kindenv.New(c))
	s.runner.env.HTTP = pools
	return s
}

func (s *nodeFixture) commit(ops ...cluster.Op) int64 {
	s.t.Helper()
	answer, err := s.store.Commit(s.ctx, ops)
	if err != nil {
		s.t.Fatal(err)
	}
	return answer.Rev
}

// hold runs a webhook to a receiver until stop is called, or the test ends.
func (s *nodeFixture) hold(r *receiver, more string, past *cluster.Condition) (stop func()) {
	s.t.Helper()
	_, port, _ := strings.Cut(strings.TrimPrefix(r.URL, "http://"), ":")
	spec := fmt.Sprintf(`{"url": %q, "topics": ["t"], "start": "oldest", "network": {"allow_http": true, "ports": [%s]}%s}`, r.URL, port, more)
	k := cluster.Key{Kind: Kind, ID: "w"}
	epoch := s.commit(cluster.Op{Path: cluster.ResourcePath(k), Value: []byte(spec)}, cluster.Op{Path: cluster.ClaimPath(k), Value: []byte("{}")})
	ctx, cancel := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	running.Go(func() {
		err := s.runner.Run(ctx, cluster.Claim{
			Key: k, Spec: []byte(spec), Epoch: epoch, Held: s.ctx, Past: past, Report: func(c cluster.Condition) { s.conditions <- c },
		})
		if !errors.Is(err, context.Canceled) {
			s.t.Errorf("run: %v", err)
		}
	})
	stop = func() { cancel(); running.Wait() }
	s.t.Cleanup(stop)
	return stop
}

// awaitState waits until the webhook reports a state, and returns that condition.
func (s *nodeFixture) awaitState(state string) cluster.Condition {
	s.t.Helper()
	for {
		select {
		case c := <-s.conditions:
			if c.State == state {
				return c
			}
		case <-s.ctx.Done():
			s.t.Fatalf("%s is not reported", state)
		}
	}
}

// publish puts events, one in each revision, and returns the last revision.
func (s *nodeFixture) publish(from, to int) (last int64) {
	for i := from; i < to; i++ {
		last = s.commit(cluster.Op{Path: fmt.Sprintf("topics/t/e%d", i), Value: []byte(`{"time":"2020-01-01T00:00:00Z","data":1}`)})
	}
	return last
}

// A webhook reports missed events until its next delivery, even across a change of holder. Deleted events are
// reported for longer; see TestALossIsNotifiedOnceAndDelaysTheRecovery.
func TestMissedEventsAreReportedUntilTheNextDelivery(t *testing.T) {
	s := newNodeFixture(t)
	came, free := make(chan struct{}, 21), make(chan struct{})
	r := newReceiver(t, func(http.ResponseWriter, *http.Request) { came <- struct{}{}; <-free })
	s.hold(r, `, "concurrency": 1`, &cluster.Condition{State: stateMissed, Err: errTest})
	if c := s.awaitState(stateMissed); !errors.Is(c.Err, errTest) {
		t.Errorf("reported %v; want the previous holder's report", c.Err)
	}
	s.publish(0, 20)
	select {
	case <-came: // events deleted before a webhook starts to read are not a gap
	case <-s.ctx.Done():
		t.Fatal("it does not begin")
	}
	for i := 10; i < 15; i++ {
		s.commit(cluster.Op{Path: fmt.Sprintf("topics/t/e%d", i), Delete: true})
	}
	last := s.publish(20, 21)
	if _, err := s.runner.env.Topics.Get(s.ctx, events.Event{Topic: "t", ID: "e20", At: events.Position{Rev: last}}.Ref()); err != nil {
		t.Fatal(err) // from here on, the log has seen the deletions
	}
	free <- struct{}{}
	s.awaitState(stateReady)
	close(free)
	if c := s.awaitState(stateMissed); !strings.Contains(c.Err.Error(), "/t/e10 to ") {
		t.Errorf("reported %v; want the missed events", c.Err)
	}
}

func TestLagIncludesResentEvents(t *testing.T) {
	s := newNodeFixture(t)
	var again atomic.Bool
	r := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
		if !again.Swap(true) {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	s.hold(r, `, "retry": {"schedule": ["100ms"]}`, nil)
	s.publish(0, 1)
	wait.Until(t, "a lag is reported", func() bool { return s.count.Sum("drm_delivery_lag_seconds_count") > 0 })
	if lag := s.count.Sum("drm_delivery_lag_seconds_sum"); lag < time.Since(time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)).Seconds()-60 {
		t.Errorf("the lag is %v s", lag)
	}
}

// Whenever a POST arrives, its intent is in etcd. Every event up to the cursor that the receiver has not accepted is
// then in flight, waiting, in doubt or dead.
func TestARecordIsAheadOfEachRequest(t *testing.T) {
	t.Parallel()
	const n = 60
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var mu sync.Mutex
	taken, tried := map[string]bool{}, map[string]bool{}
	rec := newReceiver(t, func(w http.ResponseWriter, q *http.Request) {
		id := q.Header.Get("Webhook-Id")
		mu.Lock()
		defer mu.Unlock()
		found, c := r.ledger("w")
		known := map[string]bool{}
		for _, f := range c.Flight {
			known[f.Event[strings.LastIndexByte(f.Event, '~')+1:]] = true
		}
		if !slices.ContainsFunc(c.Flight, func(f intent) bool { return strings.HasSuffix(f.Event, id) && !f.Unsent }) {
			t.Errorf("%s came, and on record are %v", id, c.Flight)
		}
		for _, dir := range []string{waitingDir, doubtDir, deadDir} {
			for _, other := range idsIn(found, dir) {
				known[other] = true
			}
		}
		for i := 0; i < n && "t/"+eventID(i) <= c.At.Name; i++ {
			if id := eventID(i); !taken[id] && !known[id] {
				t.Errorf("%s was not taken, and nothing is on record of it: at %s, %v", id, c.At, found)
			}
		}
		if nth, _ := strconv.Atoi(id[1:]); nth%3 == 0 && !tried[id] {
			tried[id] = true
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		taken[id] = true
	})
	r.hold("w", rec.URL, `, "retry": {"schedule": ["0s", "0s"]}, "breaker": {"failures": 0}`)
	r.publish(0, n)
	r.awaitSettled("w", n-1)
	for i := range n {
		want := 1
		if i%3 == 0 {
			want = 2
		}
		if got := rec.counts()[eventID(i)]; got != want {
			t.Errorf("%s came %d times; want %d", eventID(i), got, want)
		}
	}
}

// newHangingReceiver returns a receiver that blocks the first POST until answer is closed or the request is canceled.
func newHangingReceiver(t *testing.T) (rec *receiver, arrived, answer chan struct{}) {
	arrived, answer = make(chan struct{}), make(chan struct{})
	var begun atomic.Bool
	return newReceiver(t, func(_ http.ResponseWriter, q *http.Request) {
		if begun.Swap(true) {
			return
		}
		close(arrived)
		select {
		case <-answer:
		case <-q.Context().Done():
		}
	}), arrived, answer
}

// If a webhook is edited, paused, moved or deleted during a POST, the run waits for the response and stores it. Nothing
// is in doubt, nothing arrives twice, and the new spec applies to later events.
func TestAnEditWaitsForTheAnswer(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec, arrived, answer := newHangingReceiver(t)
	h := r.hold("w", rec.URL, `, "concurrency": 1`)
	r.publish(0, 3)
	<-arrived
	h.stop()
	r.awaitLogSync() // takes long enough for a run that doesn't wait to cancel the request
	select {
	case err := <-h.ended:
		t.Fatalf("the run ended, %v, while a request was under way", err)
	default:
	}
	close(answer)
	if err := h.wait(); !errors.Is(err, context.Canceled) {
		t.Errorf("ended with %v", err)
	}
	if found, c := r.ledger("w"); len(c.Flight)+len(idsIn(found, doubtDir)) > 0 {
		t.Errorf("on record is %v", found)
	}
	r.hold("w", rec.URL, `, "filter": "data.n != 1"`)
	r.awaitSettled("w", 2)
	if n := rec.counts(); n[eventID(0)] != 1 || n[eventID(1)] != 0 || n[eventID(2)] != 1 {
		t.Errorf("came %v; want the first once, the second filtered out, the third once", n)
	}
}

// A request that is canceled because the claim is lost leaves its event in doubt. The next holder resends it only in
// mode at_least_once, with its own fencing token.
func TestAClaimLostInTheMiddleOfARequest(t *testing.T) {
	for mode, want := range map[string]int{modeOnce: 1, modeEffectively: 1, modeAtLeast: 2} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, etcdtest.Start(t).Endpoints())
			rec, arrived, _ := newHangingReceiver(t)
			more := `, "retry": {"schedule": ["0s", "0s"]}, "delivery": "` + mode + `"`
			before := r.hold("w", rec.URL, more)
			r.publish(0, 1)
			<-arrived
			before.lose(cluster.ErrClaimLost)
			if err := before.wait(); !errors.Is(err, cluster.ErrClaimLost) {
				t.Errorf("ended with %v", err)
			}
			if _, c := r.ledger("w"); len(c.Flight) != 1 {
				t.Errorf("on record is %+v; want the intent", c)
			}
			after := r.hold("w", rec.URL, more)
			r.awaitSettled("w", 0)
			found, _ := r.ledger("w")
			if n := rec.counts()[eventID(0)]; n != want || len(idsIn(found, doubtDir)) != 2-want {
				t.Errorf("came %d times, on record is %v; want %d", n, found, want)
			}
			last, _ := rec.last(t)
			if fence, _ := strconv.ParseInt(last.Header.Get("Drm-Fence"), 10, 64); want == 2 && fence != after.claim.Epoch {
				t.Errorf("the last fence is %d; want %d", fence, after.claim.Epoch)
			}
		})
	}
}

// Two webhooks may share a url. Each delivers each event once, with its own fencing token.
func TestTwoWebhooksOfOneURL(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, respondStatus(http.StatusOK))
	a, b := r.hold("a", rec.URL, ""), r.hold("b", rec.URL, "")
	r.publish(0, 10)
	r.awaitSettled("a", 9)
	r.awaitSettled("b", 9)
	fences := map[string]int{}
	for _, q := range rec.requests {
		fences[q.Header.Get("Drm-Fence")]++
	}
	for _, h := range []*holder{a, b} {
		if n := fences[strconv.FormatInt(h.claim.Epoch, 10)]; n != 10 {
			t.Errorf("%d came from %s; want 10", n, h.claim.Key)
		}
	}
	for id, n := range rec.counts() {
		if n != 2 {
			t.Errorf("%s came %d times; want 2", id, n)
		}
	}
}

// While etcd is full nothing is sent, because no intent can be stored. Earlier outcomes are retained until they can be
// written.
func TestAFullStoreSendsNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec, arrived, answer := newHangingReceiver(t)
	h := r.hold("w", rec.URL, `, "concurrency": 1`)
	r.publish(0, 3)
	<-arrived
	alarm := func(do pb.AlarmRequest_AlarmAction) {
		request := &pb.AlarmRequest{Action: do, Alarm: pb.AlarmType_NOSPACE}
		if _, err := pb.NewMaintenanceClient(r.client.ActiveConnection()).Alarm(r.ctx, request); err != nil {
			t.Fatal(err)
		}
	}
	alarm(pb.AlarmRequest_ACTIVATE)
	close(answer)
	if err := h.awaitState(stateFailing); !strings.Contains(err.Error(), "database space exceeded") || !strings.Contains(err.Error(), "alarm disarm") {
		t.Errorf("shows %v; want a remedy", err)
	}
	if n := rec.counts(); len(n) != 1 {
		t.Errorf("%v was sent while etcd took nothing", n)
	}
	alarm(pb.AlarmRequest_DEACTIVATE)
	_ = h.awaitState(stateReady)
	r.awaitSettled("w", 2)
	if n := rec.counts(); n[eventID(0)] != 1 || n[eventID(1)] != 1 || n[eventID(2)] != 1 {
		t.Errorf("came %v; want each once", n)
	}
	if found, _ := r.ledger("w"); len(idsIn(found, doubtDir)) > 0 {
		t.Errorf("on record is %v", found)
	}
}

// Events deleted before they were read are reported as a gap. A deleted event that must be read again for a retry
// becomes a dead letter. Later events are delivered.
func TestADeletedLog(t *testing.T) {
	t.Parallel()
	const many = 200
	r := newRig(t, etcdtest.Start(t).Endpoints())
	arrived, answer := make(chan struct{}), make(chan struct{})
	rec := newReceiver(t, func(w http.ResponseWriter, q *http.Request) {
		switch q.Header.Get("Webhook-Id") {
		case eventID(0):
			w.WriteHeader(http.StatusServiceUnavailable)
		case eventID(1):
			close(arrived)
			<-answer
		}
	})
	r.hold("w", rec.URL, `, "concurrency": 1, "retry": {"schedule": ["100ms", "1h"], "jitter": 0}`)
	r.publish(0, many)
	<-arrived
	before := rec.counts()[eventID(0)] // 2 if its retry was due before the second event was read
	if _, err := r.client.Delete(r.ctx, "/drm/topics/", clientv3.WithPrefix()); err != nil {
		t.Fatal(err)
	}
	r.awaitLogSync()
	close(answer)
	wait.Until(t, "the gap is reported", func() bool { return r.count.EventGaps() > 0 })
	r.publish(many, 1)
	r.awaitLedger("w", "the first is dead", func(found map[string]string, c cursor) bool {
		return strings.HasSuffix(c.At.Name, eventID(many)) && len(c.Flight) == 0 && fmt.Sprint(idsIn(found, deadDir)) == fmt.Sprint([]string{eventID(0)})
	})
	if n := rec.counts(); n[eventID(0)] != before || n[eventID(1)] != 1 || n[eventID(many)] != 1 {
		t.Errorf("came %v", n)
	}
}

// A webhook that is thousands of events behind when etcd is compacted, before it is taken over and in the middle of
// catching up, misses none of them and sends none twice.
func TestACompactionFarBehind(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	const many = 10_000
	e := etcdtest.Start(t)
	r := newRig(t, e.Endpoints())
	compact := func() {
		answer, err := r.client.Get(r.ctx, "/drm/")
		if err == nil {
			_, err = r.client.Compact(r.ctx, answer.Header.Revision, clientv3.WithCompactPhysical())
		}
		if err != nil {
			t.Error(err)
		}
	}
	rec := newReceiver(t, func(_ http.ResponseWriter, q *http.Request) {
		if q.Header.Get("Webhook-Id") == eventID(many/2) {
			compact()
		}
	})
	spec := `, "filter": "data.n % 100 == 0"`
	before := r.hold("w", rec.URL, spec)
	r.publish(0, 1)
	r.awaitSettled("w", 0)
	before.stop()
	_ = before.wait()
	r.publish(1, many)
	compact()
	newRig(t, e.Endpoints()).hold("w", rec.URL, spec) // another node, which has read nothing of the log
	r.awaitSettled("w", many)
	n := rec.counts()
	if len(n) != many/100+1 {
		t.Errorf("%d events came; want %d", len(n), many/100+1)
	}
	for id, times := range n {
		if times != 1 {
			t.Errorf("%s came %d times", id, times)
		}
	}
}

// If etcd's leader dies during the deliveries, nothing is sent twice and nothing is in doubt.
func TestAnotherLeader(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	const many = 200
	e := etcdtest.Processes(t, 3)
	r := newRig(t, e.Endpoints())
	half := make(chan struct{})
	var once sync.Once
	rec := newReceiver(t, func(_ http.ResponseWriter, q *http.Request) {
		if q.Header.Get("Webhook-Id") == eventID(many/2) {
			once.Do(func() { close(half) })
		}
	})
	r.hold("w", rec.URL, "")
	r.publish(0, many)
	<-half
	e.Members[e.Leader()].Kill()
	r.awaitSettled("w", many-1)
	for i := range many {
		if n := rec.counts()[eventID(i)]; n != 1 {
			t.Errorf("%s came %d times", eventID(i), n)
		}
	}
	if found, _ := r.ledger("w"); len(idsIn(found, doubtDir)) > 0 {
		t.Errorf("in doubt are %v", idsIn(found, doubtDir))
	}
}

// With validation, nothing is sent before the handshake succeeds. A failed handshake is repeated, and the allowed rate
// is respected.
func TestValidationPrecedesDelivery(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var mu sync.Mutex
	var came []string
	refusal, seen := context.WithCancel(t.Context()) // lasts until the test has seen it, however late that is
	defer seen()
	rec := newReceiver(t, func(w http.ResponseWriter, q *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		came = append(came, q.Method)
		if q.Method == http.MethodOptions && len(came) > 2 {
			<-refusal.Done()
			w.Header().Set("WebHook-Allowed-Origin", q.Header.Get("WebHook-Request-Origin"))
			w.Header().Set("WebHook-Allowed-Rate", "300") // per minute: one every 200 ms
		}
	})
	r.publish(0, 4)
	began := time.Now()
	h := r.hold("w", rec.URL, `, "validate": "options", "breaker": {"open_for": "100ms"}`)
	if err := h.awaitState(stateFailing); !strings.Contains(err.Error(), "does not allow the origin drm.example") {
		t.Errorf("shows %v", err)
	}
	seen()
	_ = h.awaitState(stateReady)
	r.awaitSettled("w", 3)
	mu.Lock()
	defer mu.Unlock()
	if got := strings.Join(came, " "); got != "OPTIONS OPTIONS OPTIONS POST POST POST POST" {
		t.Errorf("came %s", got)
	}
	if took := time.Since(began); took < 2*100*time.Millisecond+3*200*time.Millisecond {
		t.Errorf("all came within %v", took)
	}
}

// A single 401 opens the breaker, and the status shows it.
func TestUnauthorized(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	r.publish(0, 1)
	h := r.hold("w", rec.URL, "")
	if err := h.awaitState(stateFailing); !strings.HasPrefix(err.Error(), "deliver: the breaker is open: call ") || !strings.Contains(err.Error(), "401") {
		t.Errorf("shows %v", err)
	}
}

// A replay of a range resends only that range, even if another holder takes over in the middle.
func TestAPartOfTheLogIsReplayed(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, respondStatus(http.StatusOK))
	h := r.hold("w", rec.URL, "")
	r.publish(0, 10)
	r.awaitSettled("w", 9)
	_, c := r.ledger("w")
	place := func(i int) string { return fmt.Sprintf(`{"rev": "%d", "name": "t/%s"}`, c.At.Rev, eventID(i)) }
	r.put(cluster.AskPath(h.claim.Key, "1"), `{"do": "replay", "after": `+place(2)+`, "until": `+place(5)+`}`)
	r.awaitLedger("w", "an answer", func(_ map[string]string, c cursor) bool { return len(c.Answers) == 1 })
	h.stop()
	_ = h.wait()
	r.hold("w", rec.URL, "")
	r.publish(10, 1)
	r.awaitSettled("w", 10)
	var again []string
	for id, n := range rec.counts() {
		if n > 1 {
			again = append(again, id)
		}
	}
	slices.Sort(again)
	if want := []string{eventID(3), eventID(4), eventID(5)}; !slices.Equal(again, want) || len(slices.Collect(maps.Keys(rec.counts()))) != 11 {
		t.Errorf("sent again were %v; want %v", again, want)
	}
}

// An ignored part of an event is recorded with the reason, and the rest is delivered.
func TestIgnoredAttributesAreRecorded(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, respondStatus(http.StatusOK))
	r.hold("w", rec.URL, `, "event_types": ["order.*"]`)
	r.put("topics/t/"+eventID(0), `{"type":"order.paid","time":"2026-11-24T10:00:00","data":1}`)
	r.awaitSettled("w", 0)
	if _, c := r.ledger("w"); len(c.Aside) != 1 || c.Aside[0].Name() != "t/"+eventID(0) || c.Aside[0].Reason == "" || rec.counts()[eventID(0)] != 1 {
		t.Errorf("on record is %+v; came %v", c, rec.counts())
	}
}

// A webhook whose receiver has answered with an error is failing on its next holder too, before that has tried.
func TestFailureOutlastsAMove(t *testing.T) {
	s := newNodeFixture(t)
	r := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	s.publish(0, 1)
	stop := s.hold(r, `, "retry": {"schedule": ["1h"]}`, nil)
	s.awaitState(stateFailing)
	stop()
	for len(s.conditions) > 0 {
		<-s.conditions
	}
	s.hold(r, `, "retry": {"schedule": ["1h"]}`, nil)
	if c := <-s.conditions; c.State != stateFailing || !strings.Contains(fmt.Sprint(c.Err), "503") {
		t.Errorf("the next holder reports %s: %v; want failing, with the receiver's answer", c.State, c.Err)
	}
}
