package webhook

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/long"
)

// While etcd is full nothing is sent, for nothing can be written down; what was sent before keeps its outcome until it
// can.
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
		t.Errorf("shows %v; want what to do about it", err)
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

// What is deleted from the log is lost to those that have not read it, which is told; what they have read and must read
// again is a dead letter; and what comes after is delivered.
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
	select {
	case <-r.gaps:
	case <-r.ctx.Done():
		t.Fatal("the gap was not told")
	}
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
	long.Only(t)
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

// Another member of etcd leads from now on, in the middle of it: nothing is sent twice, nothing is in doubt.
func TestAnotherLeader(t *testing.T) {
	long.Only(t)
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

// A receiver that wants to be asked for leave is sent nothing before it has given it, is asked again when it refuses,
// and is sent no more than it allows.
func TestLeaveIsAskedFor(t *testing.T) {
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
			w.Header().Set("WebHook-Allowed-Rate", "300") // a minute: one each 200 ms
		}
	})
	r.publish(0, 4)
	began := time.Now()
	h := r.hold("w", rec.URL, `, "validate": "options", "breaker": {"open_for": "100ms"}`)
	if err := h.awaitState(stateFailing); !strings.Contains(err.Error(), "does not allow it to drm.example") {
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

// A receiver that doesn't know us is left alone after the first answer, and that is what is said.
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
