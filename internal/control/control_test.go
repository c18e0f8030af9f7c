package control

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

var keyA = cluster.Key{Kind: "job", ID: "a"}

// memoryStore is a store in memory that counts its commits.
type memoryStore struct {
	Store
	memory  *clustertest.Memory
	client  *clustertest.Client
	commits atomic.Int64
}

func newMemoryStore() *memoryStore {
	memory := clustertest.NewMemory(1)
	return &memoryStore{memory: memory, client: memory.Client("a")}
}

func (s *memoryStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	s.commits.Add(1)
	return s.client.Commit(ctx, ops)
}

func (s *memoryStore) value(path string) string {
	record, _ := s.memory.Get(path)
	return string(record.Value)
}

func TestPhases(t *testing.T) {
	for _, test := range []struct {
		name, status, report string
		phase                Phase
		state                string
	}{
		{name: "nothing recorded", phase: Running, state: "held"},
		{name: "a report", report: `{"epoch":7,"state":"syncing"}`, phase: Running, state: "syncing"},
		{name: "a report of an earlier run", report: `{"epoch":6,"state":"syncing"}`, phase: Running, state: "held"},
		{name: "a handler's own word", report: `{"epoch":7,"state":"starting"}`, phase: Running, state: "starting"},
		{name: "a process that waits", report: `{"epoch":7,"state":"starting","waiting":true}`, phase: Pending, state: "starting"},
		{name: "trouble", status: `{"node":"b","state":"failed","last_error":"no"}`, report: `{"epoch":7,"state":"syncing"}`, phase: Troubled, state: "failed"},
		{name: "an earlier holder's trouble", status: `{"node":"a","state":"failed","spec_revision":5}`, phase: Running, state: "held"},
		{name: "an earlier holder's quarantine", status: `{"node":"a","state":"quarantined","spec_revision":5}`, phase: Troubled, state: "quarantined"},
		{name: "done", status: `{"node":"b","state":"done","spec_revision":5}`, phase: Done, state: "done"},
		{name: "done under an older spec", status: `{"node":"b","state":"done","spec_revision":4}`, phase: Running, state: "held"},
	} {
		records := newRecords()
		records.add(cluster.Record{Path: cluster.StatusPath(keyA), Value: []byte(test.status)})
		records.add(cluster.Record{Path: ReportRoot + keyA.String(), Value: []byte(test.report)})
		info := cluster.ResourceInfo{Key: keyA, SpecRev: 5, Holder: "b", Epoch: 7, State: StateHeld}
		if r := New(Config{}).Report(info, records); r.Phase != test.phase || r.State != test.state {
			t.Errorf("%s: phase %s, state %s; want %s, %s", test.name, r.Phase, r.State, test.phase, test.state)
		}
		if r := New(Config{}).Report(info, nil); r.Phase != Unknown {
			t.Errorf("%s: without records the phase is %s", test.name, r.Phase)
		}
	}
}

// The claim of a node that is proven dead stays in the store for a while, and is no holder.
func TestDetailIgnoresTheClaimOfADeadNode(t *testing.T) {
	store := newMemoryStore()
	store.memory.Put(cluster.ResourcePath(keyA), `{}`)
	store.memory.Put(cluster.ClaimPath(keyA), `{"node":"b"}`)
	view := cluster.ResourceInfo{Key: keyA, State: statePending, Pending: &cluster.PendingInfo{Reason: cluster.UnheldKind}}
	for viewRev, want := range map[int64]string{store.memory.Rev(): "", store.memory.Rev() - 1: "b"} {
		r, _, err := New(Config{Store: store}).Detail(t.Context(), keyA, &view, viewRev)
		if err != nil || r.Holder != want {
			t.Errorf("with a view at revision %d the holder is %q, %v; want %q", viewRev, r.Holder, err, want)
		}
	}
}

func TestReporter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, path := newMemoryStore(), ReportRoot+keyA.String()
		store.memory.Put(cluster.ClaimPath(keyA), `{}`)
		epoch := store.memory.Rev()
		r := NewReporter(store)
		go func() { _ = r.Run(t.Context()) }()
		expect := func(what, want string) {
			t.Helper()
			time.Sleep(2 * reportTimeout)
			if got := store.value(path); got != want {
				t.Errorf("%s: the report is %q, want %q", what, got, want)
			}
		}
		for i := range 1000 {
			synctest.Wait() // a report in the middle of a round may cost another request
			r.Set(keyA, epoch, fmt.Sprint("step ", i))
			time.Sleep(10 * time.Millisecond)
		}
		expect("after many reports", fmt.Sprintf(`{"epoch":%d,"state":"step 999"}`, epoch))
		if n := store.commits.Load(); n > 12 {
			t.Errorf("%d requests in 10 s", n)
		}

		store.client.Cut(true)
		r.Set(keyA, epoch, "idle")
		time.Sleep(time.Minute)
		store.client.Cut(false)
		expect("after an outage", fmt.Sprintf(`{"epoch":%d,"state":"idle"}`, epoch))

		r.Set(keyA, epoch, "")
		expect("after the run", "")

		r.Set(keyA, epoch, "again")
		time.Sleep(2 * reportInterval)
		store.memory.Put(cluster.ClaimPath(keyA), `{}`)
		store.memory.Put(path, "the next holder's")
		r.Set(keyA, epoch, "late")
		expect("after the claim has moved", "the next holder's")
		r.Set(keyA, epoch, "")
		expect("after the old run has ended", "the next holder's")

		r.mu.Lock()
		defer r.mu.Unlock()
		if len(r.entries) > 0 {
			t.Errorf("%d entries remain", len(r.entries))
		}
	})
}

// A report whose write got no response must not stay, or the resource would be pending for as long as it runs.
func TestReporterAfterAnUnknownOutcome(t *testing.T) {
	for fault, network := range map[string]clustertest.Network{
		"a lost response": {CutAnswers: true},
		"a late request":  {Request: clustertest.Span{Min: 20 * time.Second, Max: 20 * time.Second}},
	} {
		for _, state := range []string{"", "idle"} {
			synctest.Test(t, func(t *testing.T) {
				store, path := newMemoryStore(), ReportRoot+keyA.String()
				store.memory.Put(cluster.ClaimPath(keyA), `{}`)
				epoch, r := store.memory.Rev(), NewReporter(store)
				go func() { _ = r.Run(t.Context()) }()
				r.Set(keyA, epoch, state)
				time.Sleep(time.Minute)
				want := store.value(path)
				store.client.Adjust(func(n *clustertest.Network) { *n = network })
				r.SetWaiting(keyA, epoch)
				time.Sleep(time.Second)
				r.Set(keyA, epoch, state)
				store.client.Adjust(func(n *clustertest.Network) { *n = clustertest.Network{} })
				time.Sleep(time.Minute)
				if got := store.value(path); got != want {
					t.Errorf("after %s, the report is %q, want %q", fault, got, want)
				}
				commits := store.commits.Load()
				if time.Sleep(time.Minute); store.commits.Load() > commits {
					t.Errorf("after %s, %d more requests were sent once the report was right, want none", fault, store.commits.Load()-commits)
				}
			})
		}
	}
}

func TestACommandSaysThatItsWriteMayHaveTakenEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newMemoryStore()
		store.client.Adjust(func(n *clustertest.Network) { n.CutAnswers = true })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := New(Config{Store: store}).Put(ctx, keyA, []byte("{}"))
		if !strings.Contains(fmt.Sprint(err), "may still have taken effect") || store.value(cluster.ResourcePath(keyA)) == "" {
			t.Errorf("the error is %v; want it to say that the write, which was applied, may have taken effect", err)
		}
	})
}
