//go:build linux

package conservation

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/resources/webhook"
)

const (
	webhookConcurrency = 4
	orderingKeys       = 3
)

// quickSchedule is the retry.schedule of every webhook.
var quickSchedule = []string{"200ms", "500ms", "1s", "1s", "1s", "2s", "5s", "20s", "1m"}

// openWebhook makes the feed a webhook in the default delivery mode. Its topic has the feed's id as its name. The
// fields that a feed has in its sink are at the top of the spec.
func openWebhook(_ *stage, f *feed) {
	delete(f.spec, "sink")
	delete(f.sinkSpec, "type")
	f.set(f.sinkSpec)
	f.set(object{
		"topics": []string{f.id}, "payload": "cloudevents", "timeout": "10m", "concurrency": webhookConcurrency,
		"retry":   object{"schedule": quickSchedule, "on_status": []string{"400", "5xx"}},
		"breaker": object{"open_for": "300ms"},
	})
	f.sinkSpec = f.spec
	f.record.webhook = &webhookRecord{replays: map[int]int{}}
}

func openOrderedWebhook(s *stage, f *feed) {
	openWebhook(s, f)
	f.set(object{"ordering": "key", "ordering_key": fmt.Sprint("data.n % ", orderingKeys)})
	f.record.webhook.keys = orderingKeys
}

// listWebhooks returns the feeds that are webhooks.
func (s *stage) listWebhooks() []*feed {
	return slices.DeleteFunc(slices.Clone(s.feeds), func(f *feed) bool { return !f.source.isWebhook() })
}

// startPublishers publishes the messages of each webhook's journal until the test ends. A publisher repeats a write
// until etcd acknowledges it, as an application with an outbox does.
func (s *stage) startPublishers() {
	const batchSize = 100
	ctx := s.t.Context()
	var publishers sync.WaitGroup
	s.t.Cleanup(publishers.Wait)
	for _, f := range s.listWebhooks() {
		publishers.Go(func() {
			f.journal.follow(ctx, 0, func(messages []message) error {
				for batch := range slices.Chunk(messages, batchSize) {
					for published := false; !published; {
						published = await(func() bool { return s.publishBatch(ctx, f, batch) == nil || ctx.Err() != nil })
					}
				}
				return nil
			})
		})
	}
}

// publishBatch writes messages to the webhook's topic, unless an earlier call has. Any goroutine may call it.
func (s *stage) publishBatch(ctx context.Context, f *feed, batch []message) error {
	var puts []clientv3.Op
	for _, m := range batch {
		id := formatEventID(m.number)
		event := object{"specversion": "1.0", "id": id, "source": "drm/" + f.key(), "type": "message", "data": f.makePayload(m)}
		puts = append(puts, clientv3.OpPut(s.fleet.Prefix+"topics/"+f.id+"/"+id, encodeJSON(event)))
	}
	isNew := clientv3.Compare(clientv3.Version(string(puts[0].KeyBytes())), "=", 0)
	_, err := s.fleet.Client.Txn(ctx).If(isNew).Then(puts...).Commit()
	return err
}

// formatEventID pads a number, because the events of one transaction are ordered by id.
func formatEventID(number int) string { return fmt.Sprintf("%06d", number) }

// readDeliveries returns the states of the events that a webhook lists, by number, and whether it has a backlog.
func (s *stage) readDeliveries(f *feed) (states map[int]webhook.State, hasBacklog bool) {
	var d webhook.Deliveries
	must(s.t, s.node.Get(s.t.Context(), "/v1/resources/"+f.key()+"/deliveries?limit=10000", &d))
	states = map[int]webhook.State{}
	for _, e := range d.Events {
		number, err := strconv.Atoi(e.Name()[len(f.id+"/"):])
		must(s.t, err)
		states[number] = e.State
	}
	return states, d.Backlog == nil || *d.Backlog > 0
}

// readFates records what a webhook reports about its events. A request for a single event reads the whole log, so it is
// made only for those that have not arrived and for the newest, and only once the webhook has caught up.
func (s *stage) readFates(f *feed) {
	last := formatEventID(f.countSent())
	isPublished := s.readKeys("topics/"+f.id+"/"+last).Count > 0
	states, hasBacklog := s.readDeliveries(f)
	for _, m := range f.record.sent {
		switch n := m.number; {
		case states[n] != "" || f.record.delivered[n] && n != f.newest:
		case hasBacklog || !isPublished:
			states[n] = webhook.Pending
		default:
			var fate webhook.Fate
			must(s.t, s.node.Get(s.t.Context(), "/v1/resources/"+f.key()+"/deliveries/"+formatEventID(n), &fate))
			states[n] = fate.State
		}
	}
	f.record.webhook.states = states
}

// hasDoubts reports whether a webhook has events in doubt. It asks etcd, because polling the API slows the node down.
func (s *stage) hasDoubts(f *feed) bool {
	return s.readKeys("state/"+f.key()+"/doubt/", clientv3.WithCountOnly()).Count > 0
}

// resolveDoubts reads the sinks, and then acts as the manual tells an operator to: it drops each event in doubt that
// has arrived, and replays any other.
func (s *stage) resolveDoubts() {
	s.readSinks()
	for _, f := range s.listWebhooks() {
		if !s.hasDoubts(f) {
			continue
		}
		states, _ := s.readDeliveries(f)
		for number, state := range states {
			if state != webhook.InDoubt {
				continue
			}
			action := "/drop"
			if !f.record.delivered[number] {
				action = "/replay"
				f.record.webhook.replays[number]++
			}
			// An earlier holder's report may have resolved the doubt meanwhile.
			if err := s.post("/v1/resources/"+f.key()+action, object{"events": []string{formatEventID(number)}}); err != nil {
				s.t.Log(err)
			}
		}
	}
}
