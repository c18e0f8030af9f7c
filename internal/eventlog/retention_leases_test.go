package eventlog

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
)

func TestRetentionLeasesAreShared(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	var running sync.WaitGroup
	for range 10 { // independent publishers
		p := NewPublisher(openStore(t, e.Endpoints()))
		running.Go(func() {
			for range 10 {
				if r := p.Publish(testContext(t), []events.Event{{Topic: "few"}}, false)[0]; r.Err != nil {
					t.Error(r.Err)
				}
			}
		})
	}
	running.Wait()
	client := etcdtest.Client(t, e.Endpoints())
	if n := countLeases(t, client); n == 0 || n > numSharedLeases {
		t.Errorf("100 events of 10 publishers are on %d leases; want at most %d", n, numSharedLeases)
	}
	var many []events.Event
	for range 3500 {
		many = append(many, events.Event{Topic: "many"})
	}
	s := openStore(t, e.Endpoints())
	for _, r := range NewPublisher(s).Publish(testContext(t), many, false) {
		if r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	on := map[cluster.LeaseID]int{}
	for _, r := range storedEvents(t, s, "many") {
		on[r.Lease]++
	}
	if n := slices.Max(slices.Collect(maps.Values(on))); n > maxEventsPerLease || len(on) > 6 || on[0] != 0 {
		t.Errorf("3,500 events are on %d leases, %d on one; want at most %d", len(on), n, maxEventsPerLease)
	}
	for id := range on {
		answer, err := client.TimeToLive(testContext(t), clientv3.LeaseID(id))
		if err != nil || answer.GrantedTTL != int64((MaxRetention+BucketDuration)/time.Second) {
			t.Errorf("lease %v: %+v, %v", id, answer, err)
		}
	}
}

func countLeases(t *testing.T, client *clientv3.Client) int {
	t.Helper()
	leases, err := client.Leases(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	return len(leases.Leases)
}

func TestALeaseThatEndedIsReplaced(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	s := openStore(t, e.Endpoints())
	p := NewPublisher(s)
	p.Publish(testContext(t), []events.Event{{Topic: "orders"}}, false)
	if err := s.Revoke(testContext(t), p.leases.lease); err != nil {
		t.Fatal(err)
	}
	if r := p.Publish(testContext(t), []events.Event{{Topic: "orders"}}, false)[0]; r.Err != nil {
		t.Error(r.Err)
	}
	hour := p.leases.lease
	p.leases.now = func() time.Time { return time.Now().Add(BucketDuration) }
	if r := p.Publish(testContext(t), []events.Event{{Topic: "orders"}}, false)[0]; r.Err != nil || p.leases.lease>>16 == hour>>16 {
		t.Errorf("an hour later: %+v on lease %v after %v", r, p.leases.lease, hour)
	}
}

// Commands that publish one event each share leases without causing warnings in etcd's log.
func TestPublishingLeavesNoWarningInEtcdsLog(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t, "--log-level=warn")
	for i := range 3 * numSharedLeases { // so that leases are reused
		p := NewPublisher(openStore(t, e.Endpoints()))
		if r := p.Publish(testContext(t), []events.Event{{Topic: "orders", Data: fmt.Append(nil, i)}}, false)[0]; r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	for line := range strings.Lines(e.StopAndReadLog()) {
		if strings.Contains(line, "failed to apply request") {
			t.Error(line)
		}
	}
}

func TestEventsThatTrimDeletesHaveNoLease(t *testing.T) {
	t.Parallel()
	endpoints := etcdtest.Start(t).Endpoints()
	const (
		trims   = `{"kinds":["trim"]}`
		library = `{"kinds":["shop"]}`
		spec    = "resources/trim/topics"
	)
	for name, keys := range map[string][]string{
		"trimmed": {spec, "{}", "nodes/a", trims, "nodes/b", library},
		"paused":  {spec, `{"paused":true}`, "nodes/a", trims},
		"no-spec": {"nodes/a", trims},
		"no-node": {spec, "{}"},
		"no-kind": {spec, "{}", "nodes/a", library},
	} {
		s := openStore(t, endpoints, func(c *lease.Config) { c.Prefix = "/" + name + "/" })
		statetest.Put(t, s, keys...)
		if r := NewPublisher(s).Publish(testContext(t), []events.Event{eventWithID("orders", "", "1", 1)}, false)[0]; r.Err != nil {
			t.Fatal(r.Err)
		}
		if got, want := storedEvents(t, s, "orders")[0].Lease != 0, name != "trimmed"; got != want {
			t.Errorf("%s: the event has a lease: %v; want %v", name, got, want)
		}
	}
}

// Trim deletes the key that ClaimOn names, if that key has the event's revision.
func TestEveryReservationCanBeDeletedWithItsEvent(t *testing.T) {
	t.Parallel()
	s := openStore(t, etcdtest.Start(t).Endpoints())
	statetest.Put(t, s, "taken/left-over", "orders")
	for _, id := range []string{"order-17", "acme/17", "evt_17", newID(), "left-over"} {
		r := NewPublisher(s).Publish(testContext(t), []events.Event{eventWithID("orders", "", id, 1)}, false)[0]
		found, err := s.Read(testContext(t), ClaimOn(Root+r.At.Name))
		if err != nil || found[0].Deleted || found[0].Rev != r.At.Rev {
			t.Errorf("%s: got %+v, %v, %v; want a reservation of revision %d", id, found, r.Err, err, r.At.Rev)
		}
	}
}
