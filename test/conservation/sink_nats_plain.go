//go:build linux && e2e

package conservation

import (
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/drm-cluster/drm/internal/testing/natstest"
)

// plainNATSSink is a subscriber of the subjects below "out", which come from the message.
type plainNATSSink struct {
	server *natstest.Server

	mu     sync.Mutex
	events []rawEvent
}

func startPlainNATSSink(s *stage) sink {
	n := &plainNATSSink{server: natstest.Start(s.t, configureDenial("none"))}
	conn := n.server.JetStream(s.t).Conn()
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
	return object{"type": "nats", "url": n.server.URL, "subject": "out." + id + ".{data.part}", "jetstream": false}
}

func (n *plainNATSSink) readEvents() (events []rawEvent) {
	n.mu.Lock()
	defer n.mu.Unlock()
	events, n.events = n.events, nil
	return events
}

// denySubjects replaces the pattern of the subjects to which no client may publish.
func (n *plainNATSSink) denySubjects(t *testing.T, pattern string) {
	n.server.Reload(t, configureDenial(pattern))
}

func configureDenial(pattern string) func(*server.Options) {
	return func(o *server.Options) {
		may := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{pattern}}}
		o.Users, o.NoAuthUser = []*server.User{{Username: "any", Permissions: may}}, "any"
	}
}

// denyPublishing takes the permission from all feeds of a plain NATS connection.
func denyPublishing(s *stage) {
	for _, k := range s.sinks {
		n := k.(*plainNATSSink)
		n.denySubjects(s.t, "out.>")
		s.sendPaced(outageMessages)
		s.awaitStatus("the violation in last_error", func(_ *feed, got status) bool { return strings.Contains(got.LastError, "Permissions Violation") })
		n.denySubjects(s.t, "none")
	}
}
