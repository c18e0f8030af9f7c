package eventlog

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
)

// Whatever is put, overwritten, deleted and half read, a Subscription picks the first stored events that it has not
// passed.
func TestASubscriptionMergesChangingTopics(t *testing.T) {
	for seed := range uint64(20) {
		random, l := rand.New(rand.NewPCG(seed, 0)), Open(nil, Options{})
		sub, stored := l.Subscribe([]string{"a*", "b0"}, events.Position{}), map[string]events.Position{}
		for rev := int64(1); rev < 1000; rev++ {
			b, topics := cluster.Batch{Rev: rev}, 1+int(seed)
			for _, id := range random.Perm(12)[:random.IntN(4)] {
				r := cluster.Record{Rev: rev, Created: rev, Deleted: random.IntN(2) == 0}
				r.Path = fmt.Sprintf("%s%c%d/e%d", Root, "aab"[random.IntN(3)], random.IntN(topics), id)
				delete(stored, r.Path)
				if listed, _ := listedOf(r); !r.Deleted && (listed.Topic == "b0" || strings.HasPrefix(listed.Topic, "a")) {
					stored[r.Path] = listed.At
				}
				b.Records = append(b.Records, r)
			}
			if l.applyBatch(b); rev%100 < 50 {
				continue // a backlog builds up
			}
			want := slices.SortedFunc(maps.Values(stored), events.Position.Compare)
			want = slices.DeleteFunc(want, func(p events.Position) bool { return p.Compare(sub.after) <= 0 })
			isDrained := sub.IsDrained()
			picked, gap := sub.pickEntries(8)
			if gap != nil {
				picked, _ = sub.pickEntries(8)
			}
			var got []events.Event
			for _, e := range picked {
				got = append(got, events.Event{At: e.at})
			}
			isAt := func(e events.Event, p events.Position) bool { return e.At == p }
			if len(want) > 0 && (len(got) == 0 || isDrained) || !slices.EqualFunc(got, want[:min(len(got), len(want))], isAt) {
				t.Fatalf("seed %d, revision %d: picked %v, drained: %v; want the first of %v", seed, rev, names(got), isDrained, want)
			}
			if n := random.IntN(len(got) + 1); n > 0 {
				sub.advancePast(picked[:n], got[:n])
			}
		}
	}
}

// An event costs a Subscription with a glob about the same among 20 topics and among 40,000.
func TestAnEventVisitsOnlyItsTopic(t *testing.T) {
	measureBytes := func(topics int) uint64 {
		l, rev := Open(nil, Options{}), int64(0)
		put := func(topic int) {
			rev++
			r := cluster.Record{Path: fmt.Sprintf("%saccounts.%d/e%d", Root, topic, rev), Rev: rev, Created: rev, Value: []byte("1")}
			l.applyBatch(cluster.Batch{Rev: rev, Records: []cluster.Record{r}})
		}
		for i := range topics {
			put(i)
		}
		sub := l.Subscribe([]string{"accounts.*"}, events.Position{Rev: rev + 1})
		for name, other := range l.topics {
			if name != "accounts.7" {
				other.entries = []*entry{nil} // a visit panics
			}
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range 1000 {
			put(7)
			if got, err := sub.Next(t.Context(), 10); len(got) != 1 || err != nil || !sub.IsDrained() {
				t.Fatalf("got %v, %v; want the one event", names(got), err)
			}
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if few, many := measureBytes(20), measureBytes(40_000); many > 2*few {
		t.Errorf("the events allocated %d bytes among 40,000 topics; want at most twice the %d among 20", many, few)
	}
}
