//go:build e2e

package events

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
	"github.com/drm-cluster/drm/test/etcdtest"
)

func TestRetentionLeasesAreShared(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	var running sync.WaitGroup
	for range 10 { // independent publishers
		p := NewPublisher(openStore(t, e.Endpoints()))
		running.Go(func() {
			for range 10 {
				if r := p.Publish(testContext(t), []Event{{Topic: "few"}})[0]; r.Err != nil {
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
	var many []Event
	for range 3500 {
		many = append(many, Event{Topic: "many"})
	}
	s := openStore(t, e.Endpoints())
	for _, r := range NewPublisher(s).Publish(testContext(t), many) {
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
		if err != nil || answer.GrantedTTL != int64((MaxRetention+bucketDuration)/time.Second) {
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
	p.Publish(testContext(t), []Event{{Topic: "orders"}})
	if err := s.Revoke(testContext(t), p.leases.lease); err != nil {
		t.Fatal(err)
	}
	if r := p.Publish(testContext(t), []Event{{Topic: "orders"}})[0]; r.Err != nil {
		t.Error(r.Err)
	}
	hour := p.leases.lease
	p.leases.now = func() time.Time { return time.Now().Add(bucketDuration) }
	if r := p.Publish(testContext(t), []Event{{Topic: "orders"}})[0]; r.Err != nil || p.leases.lease>>16 == hour>>16 {
		t.Errorf("an hour later: %+v on lease %v after %v", r, p.leases.lease, hour)
	}
}

// Commands that publish one event each share leases without causing warnings in etcd's log.
func TestPublishingLeavesNoWarningInEtcdsLog(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t, "--log-level=warn")
	for i := range 3 * numSharedLeases { // so that leases are reused
		p := NewPublisher(openStore(t, e.Endpoints()))
		if r := p.Publish(testContext(t), []Event{{Topic: "orders", Data: fmt.Append(nil, i)}})[0]; r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	for line := range strings.Lines(e.StopAndReadLog()) {
		if strings.Contains(line, "failed to apply request") {
			t.Error(line)
		}
	}
}
