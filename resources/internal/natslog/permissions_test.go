//go:build e2e

package natslog

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/drm-cluster/drm/internal/testing/natstest"
)

// requiredSubjects lists the subjects that a user must publish to for reading, as in
// docs/reference/webhook-jetstream.md. The user must also be allowed to subscribe to _INBOX.>.
var requiredSubjects = []string{
	"$JS.API.STREAM.INFO.ORDERS", "$JS.API.STREAM.MSG.GET.ORDERS", "$JS.API.CONSUMER.INFO.ORDERS.*", "$JS.API.CONSUMER.CREATE.ORDERS.>",
	"$JS.API.CONSUMER.MSG.NEXT.ORDERS.*", "$JS.ACK.ORDERS.>",
}

// newRestrictedRig starts a server with a stream of two messages. The reader may publish only to the given subjects and
// subscribe to one.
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
	r := &rig{Server: srv, t: t, js: js, positions: map[*Stream]int64{}, ackWait: time.Second}
	natstest.CreateStream(t, js, "ORDERS", "orders.>")
	r.publish("orders.eu", 0, 2)
	return r
}

const asDRM = `, "auth": {"type": "password", "username": "drm", "password": "drm"}`

// The listed permissions suffice to read and acknowledge a stream, also after a failover.
func TestListedPermissionsAreSufficient(t *testing.T) {
	r := newRestrictedRig(t, requiredSubjects, "_INBOX.>")
	first := r.open(asDRM)
	r.expectEvents(first, 0, 2)
	first.Close()
	second := r.open(asDRM)
	r.expectEvents(second, 0, 2)
	r.awaitAcked(second)
}

// If any permission is missing, it is reported immediately and for as long as it is missing.
func TestMissingPermissionIsReported(t *testing.T) {
	for i, right := range append(slices.Clone(requiredSubjects), "_INBOX.>") {
		t.Run(right, func(t *testing.T) {
			publish, subscribe := slices.Delete(slices.Clone(requiredSubjects), min(i, len(requiredSubjects)-1), min(i+1, len(requiredSubjects))), "_INBOX.>"
			if i == len(requiredSubjects) {
				publish, subscribe = requiredSubjects, "nothing"
			}
			r := newRestrictedRig(t, publish, subscribe)
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			defer cancel()
			s := r.open(asDRM)
			if strings.Contains(right, "MSG.GET") { // needed for messages delivered to another reader
				other := r.open(`, "auth": {"type": "password", "username": "app", "password": "app"}`)
				r.expectEvents(other, 0, 2)
				other.Close()
			}
			for reported := 0; reported < 3; {
				es, err := s.Next(ctx, 10)
				s.Settled(refs(es))
				if err == nil {
					continue
				}
				what := strings.TrimRight(right, ".*>")
				if !strings.Contains(err.Error(), "lacks a required permission") || !strings.Contains(err.Error(), what) {
					t.Fatalf("%v; want %s in it", err, what)
				}
				reported++
			}
		})
	}
}
