package trim

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// rig is a Runner on a real etcd, with a clock that the test sets.
type rig struct {
	t      *testing.T
	ctx    context.Context
	e      *etcdtest.Server
	store  *lease.Store
	runner *Runner
	now    cluster.Instant
	count  *metertest.Series
	log    *strings.Builder
}

func newRig(t *testing.T, flags ...string) *rig {
	t.Helper()
	t.Parallel()
	r := &rig{t: t, e: etcdtest.Start(t, flags...), count: metertest.New(), log: &strings.Builder{}, now: 1}
	store, batcher := statetest.Open(t, lease.Config{Endpoints: r.e.Endpoints(), RequestTimeout: 30 * time.Second})
	ctx, cancel := context.WithTimeout(context.Background(), long.Timeout())
	t.Cleanup(cancel)
	r.ctx, r.store = ctx, store
	c := kindenv.Offline()
	c.Etcd, c.Batcher, c.Topics, c.Log = store, batcher, openLog(t, store), slog.New(slog.NewTextHandler(r.log, nil))
	c.Meter = r.count.Meter
	r.runner = New(kindenv.New(c))
	r.runner.clock = func() cluster.Instant { return r.now }
	return r
}

// trimmed returns the number of deleted events by reason.
func (r *rig) trimmed() map[string]int { return r.count.Counts("drm_events_trimmed_total", "reason") }

// openLog returns a Log that runs until the test ends.
func openLog(t testing.TB, store *lease.Store) *eventlog.Log {
	log := eventlog.Open(store, eventlog.Options{})
	var running sync.WaitGroup
	running.Go(func() { _ = log.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return log
}

// put writes keys, a hundred at a time, and returns the last revision. An empty value deletes the key.
func (r *rig) put(pairs ...string) (rev int64) {
	r.t.Helper()
	for pairs := range slices.Chunk(pairs, 200) {
		rev = statetest.Put(r.t, r.store, pairs...)
	}
	return rev
}

// publish puts n events of a topic, numbered from from, and returns the last revision.
func (r *rig) publish(topic string, from, n int) int64 {
	r.t.Helper()
	var pairs []string
	for i := range n {
		pairs = append(pairs, fmt.Sprintf("topics/%s/e%06d", topic, from+i), "1")
	}
	return r.put(pairs...)
}

// putCursor stores a webhook's cursor at a revision, as its holder would.
func (r *rig) putCursor(id string, rev int64, more string, topics ...string) {
	r.t.Helper()
	names, err := json.Marshal(topics)
	if err != nil {
		r.t.Fatal(err)
	}
	r.put("state/webhook/"+id+"/cursor", fmt.Sprintf(`{"topics":%s,"at":{"rev":"%d","name":"~"}%s}`, names, rev, more))
}

// listKeys returns the keys below a prefix, without the prefix.
func (r *rig) listKeys(below string) (names []string) {
	r.t.Helper()
	err := forEachRecord(r.ctx, r.store, lease.Range{Below: below, KeysOnly: true}, func(rec cluster.Record) { names = append(names, rec.Path[len(below):]) })
	if err != nil {
		r.t.Fatal(err)
	}
	return names
}

// expectEvents checks the names of the stored events.
func (r *rig) expectEvents(want ...string) {
	r.t.Helper()
	if got := r.listKeys("topics/"); !slices.Equal(got, want) {
		r.t.Errorf("there are the events %q; want %q", got, want)
	}
}

// hold starts a run under a new epoch.
func (r *rig) hold(spec string) *trimmer {
	r.t.Helper()
	s, err := parseSpec([]byte(spec))
	if err != nil {
		r.t.Fatal(err)
	}
	r.put(cluster.ResourcePath(Key), spec)
	epoch := r.put(cluster.ClaimPath(Key), "{}")
	h, err := r.runner.newTrimmer(s, cluster.Claim{Key: Key, Epoch: epoch, Held: r.ctx, Report: func(cluster.Condition) {}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(h.runState.Close)
	return h
}

// advance moves the clock forward, and runs rounds until no work is left.
func (r *rig) advance(d time.Duration, h *trimmer) {
	r.t.Helper()
	r.now = r.now.Add(d)
	for more := true; more; {
		var err error
		if more, err = h.runRound(r.ctx); err != nil {
			r.t.Fatal(err)
		}
	}
}

// shortSpec has a retention of one hour.
const shortSpec = `{"retention":"1h","max_retention":"10h","max_events":1000}`
