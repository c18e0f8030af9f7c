//go:build linux && e2e

package ageing

import (
	"fmt"
	"log/slog"
	"net/http"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const (
	// topicsPerCycle is the number of topics that get one event and are never used again. An index of two cycles'
	// topics would exceed maxHeapGrowth.
	topicsPerCycle = 2500
	// shortMaxEvents is max_events during the shortage, and batchSize the number of events in one of its requests.
	shortMaxEvents, batchSize = 600, 25
)

// addResident adds the webhook that subscribes to all customers' topics and never leaves, and lets it deliver an event.
func (s *stage) addResident() {
	s.setTrim(provider.Spec{})
	c := &customer{stage: s, client: etcdClient{s}, name: "resident"}
	c.addWebhook("audit", healthy, "customers.*", provider.Spec{"concurrency": 32, "delivery": "at_least_once"})
	c.publishNew("customers.first", "")
	s.endCycle("the start")
}

// playCycle lets a customer of each interface come, publish, fail and leave. It calls disturb while events are waiting.
func (s *stage) playCycle(n int, disturb func()) {
	s.setTrim(provider.Spec{})
	library, err := drm.Open(s.t.Context(), drm.Options{
		Endpoints: s.etcd.Endpoints(), Prefix: prefix, WaitForEtcd: true, Log: slog.New(slog.DiscardHandler),
	})
	must(s.t, err)
	defer library.Close()
	customers := []*customer{
		{stage: s, client: httpClient{s}, name: fmt.Sprint("http", n)},
		{stage: s, client: commandClient{s}, name: fmt.Sprint("command", n)},
		{stage: s, client: libraryClient{s, library}, name: fmt.Sprint("library", n)},
		{stage: s, client: etcdClient{s}, name: fmt.Sprint("etcd", n)},
	}
	s.provider.SetDown(false)
	for _, c := range customers {
		c.addAllKinds()
	}
	for i := range customers {
		c := customers[(i+n)%len(customers)] // the first one gets the ids without a suffix
		c.publishAllForms(2 * n)
		c.awaitFeeds()
	}
	s.publishToNewTopics()
	disturb()
	s.provider.SetDown(true)
	for _, c := range customers {
		c.publishAllForms(2*n + 1)
	}
	s.endCycle(fmt.Sprint("cycle ", n), customers...)
}

// endCycle lets all events expire once the healthy webhooks have delivered them, judges the webhooks' reports, and lets
// the customers leave.
func (s *stage) endCycle(occasion string, customers ...*customer) {
	s.judgeWebhooks(occasion, true)
	s.setTrim(provider.Spec{"retention": "0s", "max_retention": "1s"})
	s.awaitNoKeys("topics/customers.")
	s.awaitNoKeys("topics/imports.")
	s.judgeWebhooks(occasion+", after max_retention", true)
	s.judgeWebhooks(occasion+", after max_retention", false)
	for _, c := range customers {
		c.removeResources()
	}
	for _, c := range customers {
		s.awaitNoKeys("state/webhook/" + c.name)
	}
	s.awaitNoKeys(eventlog.Root)
	s.t.Logf("%s is over", occasion)
}

// publishToNewTopics publishes one event to each of topicsPerCycle topics with long names.
func (s *stage) publishToNewTopics() {
	values := map[string]string{}
	for range topicsPerCycle {
		e := s.newEvent(fmt.Sprintf("customers.%0118d", s.lastSeq), fmt.Sprint("visit-", s.lastSeq))
		values[eventlog.Root+e.topic+"/"+e.id] = s.encodeJSON(e.data)
		s.recordAccepted(e)
	}
	must(s.t, s.fleet.PutAll(s.t.Context(), values))
}

// playShortage lets a dead subscriber's backlog fill max_events, and then publishes twice as many events for working
// webhooks. A bystander with a small topic must notice neither.
func (s *stage) playShortage() {
	s.setTrim(provider.Spec{"max_events": shortMaxEvents})
	c := &customer{stage: s, client: httpClient{s}, name: "shortage"}
	c.addWebhook("bystander", healthy, "customers.bystander", nil)
	c.addWebhook("dead", gone, "customers.dead", nil)
	// The resident keeps up, which would exempt the publishers of its topics from backpressure.
	imports := []string{"imports.a", "imports.b", "imports.c"}
	for _, topic := range imports {
		c.addWebhook(topic, slow, topic, nil)
	}
	payments := []event{c.publishNew("customers.bystander", "payment")}
	for range shortMaxEvents / batchSize {
		s.publishBatch("customers.dead")
	}
	for i := range 2 * shortMaxEvents / batchSize / len(imports) {
		for _, topic := range imports {
			s.publishBatch(topic)
		}
		payments = append(payments, c.publishNew("customers.bystander", fmt.Sprint("payment/", i)))
	}
	s.judgeUntil("the shortage", func() string {
		const most = shortMaxEvents * 3 / 2 // recent delivered events may add half of the budget
		if n := len(s.listKeys(eventlog.Root)); n > most {
			return fmt.Sprintf("want at most %d events in etcd, got %d", most, n)
		}
		return ""
	})
	c.judgeDuplicates(payments...)
	s.endCycle("the shortage", c)
}

// publishBatch publishes batchSize events over HTTP, and repeats the request while the answer is 429.
func (s *stage) publishBatch(topic string) {
	var batch []any
	for range batchSize {
		e := s.newEvent(topic, fmt.Sprintf("row-%07d", s.lastSeq))
		batch = append(batch, newCloudEvent(e))
		s.recordAccepted(e)
	}
	wait.UntilState(s.t, "room in topic "+topic, func() (bool, string) {
		status, err := httpClient{s}.callAPI(http.MethodPost, "events/"+topic, "application/cloudevents-batch+json", s.encodeJSON(batch))
		if status != http.StatusTooManyRequests {
			must(s.t, err)
		}
		return err == nil, fmt.Sprint(err)
	})
}

// addLeftovers stores what earlier releases left of yesterday's events: leases, some with reservations of ids.
func (s *stage) addLeftovers() {
	for n := range uint64(10) {
		id := int64(eventlog.NewLeaseID(prefix, eventlog.FindBucket(time.Now().Add(-24*time.Hour)), n))
		_, err := clientv3.RetryLeaseClient(s.fleet.Client).LeaseGrant(s.t.Context(), &pb.LeaseGrantRequest{ID: id, TTL: 169 * 3600})
		must(s.t, err)
		if n%2 == 0 {
			_, err = s.fleet.Client.Put(s.t.Context(), fmt.Sprint(prefix, "taken/evt_left", n), "old", clientv3.WithLease(clientv3.LeaseID(id)))
			must(s.t, err)
		}
	}
}

func (s *stage) newEvent(topic, id string) event {
	s.lastSeq++
	return event{topic, id, payload{s.lastSeq}}
}
