//go:build linux && e2e

package conservation

import (
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/drm-cluster/drm/test/natstest"
)

// plainNATSSink is a subscriber of the subjects below "out", which come from the message.
type plainNATSSink struct {
	url string

	mu     sync.Mutex
	events []rawEvent
}

func startPlainNATSSink(s *stage) sink {
	server := natstest.Start(s.t)
	n, conn := &plainNATSSink{url: server.URL}, server.JetStream(s.t).Conn()
	subscription, err := conn.Subscribe("out.>", func(m *nats.Msg) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.events = append(n.events, rawEvent{m.Subject, m.Data})
	})
	must(s.t, err)
	must(s.t, subscription.SetPendingLimits(-1, -1))
	must(s.t, conn.Flush())
	return n
}

func (n *plainNATSSink) makeSpec(id string) object {
	return object{"type": "nats", "url": n.url, "subject": "out." + id + ".{data.part}", "jetstream": false}
}

func (n *plainNATSSink) readEvents() (events []rawEvent) {
	n.mu.Lock()
	defer n.mu.Unlock()
	events, n.events = n.events, nil
	return events
}
