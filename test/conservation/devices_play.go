//go:build linux

package conservation

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// The ways in which events reach a subscriber. Only the first is played by default.
var (
	viaBatches = &sinkType{name: "http_batches", answer: httpAnswer, destination: "{id}", start: startBatchSink}
	viaWebhook = &sinkType{name: "event_webhook", destination: "{id}", start: startHTTPSink}

	deviceSinks = []*sinkType{viaBatches, {name: "http", answer: httpAnswer, destination: "{id}", start: startHTTPSink}, viaWebhook}
)

// mirror is the two ends of a feed that follows devices.
type mirror struct {
	provider   *provider
	subscriber *subscriber
	webhook    object // the spec of the webhook between the feed's topic and the subscriber, if there is one
}

// listDevicePairs returns the pairs of a fault of devices, whose providers make the random changes of a seed.
func listDevicePairs(f *fault, sink *sinkType, seed uint64) (pairs []pair) {
	for _, source := range deviceSources {
		seeded := *source
		seeded.open = func(s *stage, f *feed) { openDevices(s, f, newProvider(source, seed)) }
		if f.omit == nil || f.omit(pair{source, sink}) == "" {
			pairs = append(pairs, pair{&seeded, sink})
		}
	}
	return pairs
}

// openDevices makes a feed follow p. Each message that the stage sends becomes a random change of a device.
func openDevices(s *stage, f *feed, p *provider) {
	f.mirror = &mirror{provider: p, subscriber: newSubscriber(s.fault.rules)}
	f.publish = func(messages []message) error {
		p.locked(func() { p.churnLocked(len(messages)) })
		return nil
	}
	f.set(object{"auth": object{"type": "bearer", "token": providerToken}})
	f.sinkSpec["timeout"] = "5m"
	if f.sink == viaWebhook {
		f.mirror.webhook = object{
			"url": f.sinkSpec["url"], "topics": []string{f.id}, "start": "oldest", "payload": "cloudevents", "timeout": "5m",
			"ordering": "strict", "in_doubt": "retry", "breaker": object{"open_for": "300ms"}, "retry": object{"schedule": quickSchedule},
		}
		f.sinkSpec = object{"type": "event", "topic": f.id, "retry": f.sinkSpec["retry"]}
		f.set(object{"sink": f.sinkSpec})
	}
	if p.source == deviceSocket {
		addWebsocket(s, f, "", p.serveSocket)
		s.web.HandleFunc("GET /"+f.id+"/snapshot", p.serveList)
		f.set(object{
			"handshake": []object{{"send": object{"op": "subscribe"}}, {"expect": "data.subscribed == true", "timeout": "5m"}},
			"subscribe_http": []object{
				{"url": "http://" + s.web.address + "/" + f.id + "/snapshot", "method": "GET", "deliver": true, "timeout": "3s"},
			},
			"transform": `data.devices == nil ? {id: data.id, level: data.raw, connection: data.connection} :
				{snapshot: fromPairs(map(filter(data.devices, .raw > 0), [.id, .raw])), connection: data.connection}`,
		})
		return
	}
	addPoll(s, f, p.serveList)
	f.set(object{
		"emit": "diff", "items": "data.devices", "id": "data.id", "hash_ignore": []string{"seen"}, "filter": "data.raw > 0",
		"transform": "{id: data.id, level: data.raw, seen: data.seen}",
	})
	switch p.source {
	case numberedPages:
		f.set(object{"pagination": object{"type": "page", "param": "page"}})
	case keyedPages:
		f.set(object{"pagination": object{"type": "cursor", "param": "token", "next": "data.next"}})
	}
}

// receive passes an event that the sink has accepted to the subscriber.
func (m *mirror) receive(text []byte) error {
	var e deviceEvent
	err := json.Unmarshal(text, &e)
	if err == nil {
		m.provider.locked(func() { err = m.subscriber.receive(e, m.provider.truth) })
	}
	return err
}

// playDevices plays a fault of devices. The first broken rule ends the test.
func (s *stage) playDevices() {
	for _, f := range s.feeds {
		if f.mirror.webhook != nil {
			must(s.t, s.fleet.Put(newTimeoutContext(s.t), "resources/webhook/to-"+f.id, encodeJSON(f.mirror.webhook)))
		}
	}
	defer func() { // the waits that the two judges share record their timeouts
		for _, f := range s.feeds {
			for _, problem := range f.problems {
				s.t.Errorf("%s: %s", f.id, problem)
			}
		}
	}()
	s.awaitCopies("at the start")
	s.fault.play(s)
	// Whatever the fault has left on its way arrives before a new device. A wrong removal may take four passes.
	s.awaitPasses("after the fault", 4)
	s.setDevices(levels{"last": 1})
	s.awaitCopies("at the end")
}

// eachProvider calls use for each provider, with its lock held.
func (s *stage) eachProvider(use func(*provider)) {
	for _, f := range s.feeds {
		f.mirror.provider.locked(func() { use(f.mirror.provider) })
	}
}

func (s *stage) setDevices(changes levels) {
	s.eachProvider(func(p *provider) { p.setLocked(changes) })
}

// awaitMirrors passes events to the subscribers until check, which runs with the provider's lock held, returns nil for
// each feed. It ends the test if that takes too long.
func (s *stage) awaitMirrors(when string, check func(*provider, *subscriber) error) {
	var problems []error
	if await(func() bool {
		s.readSinks()
		problems = nil
		for _, f := range s.feeds {
			f.mirror.provider.locked(func() {
				if err := check(f.mirror.provider, f.mirror.subscriber); err != nil {
					problems = append(problems, fmt.Errorf("%s: %w", f.id, err))
				}
			})
		}
		return len(problems) == 0
	}) {
		return
	}
	s.readStatuses()
	var statuses []string
	for _, f := range s.feeds {
		statuses = append(statuses, fmt.Sprintf("%+v", f.record.status))
	}
	s.t.Fatalf("%s, after %v:\n%v\n%s", when, *timeoutFlag, errors.Join(problems...), strings.Join(statuses, "\n"))
}

// awaitPasses waits until each poll has begun count passes and the one after, by which time it has delivered theirs.
func (s *stage) awaitPasses(when string, count int) {
	before := map[*provider]int{}
	s.eachProvider(func(p *provider) { before[p] = p.passes })
	s.awaitMirrors(when, func(p *provider, _ *subscriber) error {
		if got := p.passes - before[p]; got <= count && p.source != deviceSocket {
			return fmt.Errorf("want %d more passes, got %d", count+1, got)
		}
		return nil
	})
}

// awaitCopies waits until each subscriber has its provider's state, and each socket's current connection has delivered.
// It changes no device, because a new ETag or a later message could repair what a fault has broken.
func (s *stage) awaitCopies(when string) {
	s.awaitMirrors(when, func(p *provider, sub *subscriber) error {
		if err := sub.compare(p.truth); err != nil {
			return err
		}
		if p.source == deviceSocket && (len(p.sockets) == 0 || sub.connection != p.subscriptions) {
			return fmt.Errorf("want a snapshot of an open connection, got that of number %d of %d", sub.connection, p.subscriptions)
		}
		return nil
	})
}
