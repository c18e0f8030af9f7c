package natslog

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/drm-cluster/drm/test/natstest"
)

// The rights that a user needs, as docs/kinds/webhook.md lists them: to publish to these, and to subscribe to _INBOX.>.
var requiredSubjects = []string{
	"$JS.API.STREAM.INFO.ORDERS", "$JS.API.STREAM.MSG.GET.ORDERS", "$JS.API.CONSUMER.INFO.ORDERS.*", "$JS.API.CONSUMER.CREATE.ORDERS.>",
	"$JS.API.CONSUMER.MSG.NEXT.ORDERS.*", "$JS.ACK.ORDERS.>",
}

// newRestrictedRig starts a server on which the reader may publish to some subjects and subscribe to one, with a stream of
// two messages.
func newRestrictedRig(t *testing.T, publish []string, subscribe string) *rig {
	t.Helper()
	srv := natstest.Start(t, func(o *server.Options) {
		o.Users = []*server.User{
			{Username: "app", Password: "app"},
			{Username: "drm", Password: "drm", Permissions: &server.Permissions{
				Publish: &server.SubjectPermission{Allow: publish}, Subscribe: &server.SubjectPermission{Allow: []string{subscribe}},
			}},
		}
	})
	js := srv.JetStream(t, nats.UserInfo("app", "app"))
	r := &rig{Server: srv, t: t, js: js, positions: map[*Stream]int64{}}
	natstest.Stream(t, js, "ORDERS", "orders.>")
	r.publish("orders.eu", 0, 2)
	return r
}

const asDRM = `, "auth": {"type": "password", "username": "drm", "password": "drm"}`

// With the rights that are listed a stream is read, and acknowledged, also by who takes over.
func TestTheRightsAreEnough(t *testing.T) {
	r := newRestrictedRig(t, requiredSubjects, "_INBOX.>")
	first := r.open(asDRM)
	r.expectEvents(first, 0, 2)
	first.Close()
	second := r.open(asDRM)
	r.expectEvents(second, 0, 2)
	r.awaitAcked(second)
}

// Without any of them it is told at once which one is missing, and for as long as it is.
func TestAMissingRightIsTold(t *testing.T) {
	for i, right := range append(slices.Clone(requiredSubjects), "_INBOX.>") {
		t.Run(right, func(t *testing.T) {
			publish, subscribe := slices.Delete(slices.Clone(requiredSubjects), min(i, len(requiredSubjects)-1), min(i+1, len(requiredSubjects))), "_INBOX.>"
			if i == len(requiredSubjects) {
				publish, subscribe = requiredSubjects, "nothing"
			}
			r := newRestrictedRig(t, publish, subscribe)
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			s := r.open(asDRM)
			if strings.Contains(right, "MSG.GET") { // needed for what was given to another
				other := r.open(`, "auth": {"type": "password", "username": "app", "password": "app"}`)
				r.expectEvents(other, 0, 2)
				other.Close()
			}
			for told := 0; told < 3; {
				es, err := s.Next(ctx, 10)
				s.Settled(refs(es))
				if err == nil {
					continue
				}
				what := strings.TrimRight(right, ".*>")
				if !strings.Contains(err.Error(), "lacks a right") || !strings.Contains(err.Error(), what) {
					t.Fatalf("%v; want %s in it", err, what)
				}
				told++
			}
		})
	}
}
