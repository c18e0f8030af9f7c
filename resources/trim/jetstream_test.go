//go:build e2e

package trim

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/natstest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
	"github.com/drm-cluster/drm/resources/internal/natslog"
)

// streamRig is a rig with a trimmer, and a NATS server that has the stream ORDERS.
type streamRig struct {
	*rig
	trimmer *trimmer
	nats    *natstest.Server
	stream  jetstream.Stream
}

// newStreamRig starts a server that requires a password, unless that is empty.
func newStreamRig(t *testing.T, password string) *streamRig {
	r := &streamRig{rig: newRig(t), nats: natstest.Start(t, func(o *server.Options) {
		if password != "" {
			o.Users = []*server.User{{Username: "u", Password: password}, {Username: "other", Password: password}}
		}
	})}
	r.stream = natstest.CreateStream(t, r.nats.JetStream(t, nats.UserInfo("u", password)), "ORDERS", "orders.>")
	r.runner.env.NATS = natsconn.New(&egress.Guard{AllowLoopback: true}, "", slog.New(slog.DiscardHandler))
	r.trimmer = r.hold(graceSpec)
	t.Cleanup(r.trimmer.removals.stop)
	return r
}

// addConsumer leaves the consumer and the state of a webhook as a run does, and returns the spec and the record.
func (r *streamRig) addConsumer(id, owner, fields string) (spec string, record natslog.ConsumerRecord) {
	r.t.Helper()
	source := fmt.Sprintf(`{"type": "jetstream", "url": %q, "stream": "ORDERS"%s}`, r.nats.URL, fields)
	k, spec, parsed := cluster.Key{Kind: "webhook", ID: id}, `{"paused": true, "source": `+source+`}`, &natslog.Spec{}
	if err := specs.Decode([]byte(source), parsed); err != nil {
		r.t.Fatal(err)
	}
	record = natslog.NewConsumerRecord(k, []byte(spec), owner)
	r.putRecord(id, record)
	r.putCursor(id, 0, "")
	s := natslog.Open(parsed, natslog.Options{Conns: r.runner.env.NATS, Consumer: record.Consumer, Room: 10})
	defer s.Close()
	s.Resume(events.Position{}, natslog.Checkpoint{}, owner)
	if _, _, err := s.Poll(r.ctx, 0, events.Position{}); err != nil {
		r.t.Fatal(err)
	}
	return spec, record
}

func (r *streamRig) putRecord(id string, record natslog.ConsumerRecord) {
	r.t.Helper()
	value, err := json.Marshal(record)
	if err != nil || strings.Contains(string(value), "s3cret") {
		r.t.Fatalf("the record is %s, %v; want one without the secret", value, err)
	}
	r.put("state/webhook/"+id+"/"+record.Name(), string(value))
}

// endGrace lets a grace period begin and end.
func (r *streamRig) endGrace() {
	r.advance(10*time.Minute, r.trimmer)
	r.advance(10*time.Minute, r.trimmer)
}

// expectConsumers waits for the removals, and checks the webhook ids in the names of the remaining consumers.
func (r *streamRig) expectConsumers(want ...string) {
	r.t.Helper()
	r.trimmer.removals.group.Wait()
	var got []string
	for name := range r.stream.ConsumerNames(r.ctx).Name() {
		got = append(got, strings.TrimPrefix(name, "drm-webhook-"))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		r.t.Errorf("the consumers are %q; want %q. The log:\n%s", got, want, r.log)
	}
}

func (r *streamRig) expectLogged(text string) {
	r.t.Helper()
	if !strings.Contains(r.log.String(), text) {
		r.t.Errorf("the log lacks %q:\n%s", text, r.log)
	}
}

func TestOnlyUnusedConsumersOfDrmAreDeleted(t *testing.T) {
	r := newStreamRig(t, "")
	if _, err := r.stream.CreateConsumer(r.ctx, jetstream.ConsumerConfig{Durable: "drm-webhook-theirs"}); err != nil {
		t.Fatal(err)
	}
	_, ofOtherCluster := r.addConsumer("shared", "b", "")
	for _, id := range []string{"gone", "inherited", "shared", "theirs"} {
		r.addConsumer(id, "a", "")
	}
	r.addConsumer("named", "a", `, "consumer": "named"`)
	r.addConsumer("heir", "c", `, "consumer": "drm-webhook-inherited"`)
	r.putCursor("old", 1, `, "source": "nats://nats.example.com/ORDERS"`)
	spec, paused := r.addConsumer("paused", "a", "")
	r.put("resources/webhook/paused", spec)
	r.endGrace()
	r.expectConsumers("inherited", "named", "paused", "shared", "theirs")
	r.expectState("state/webhook/paused/"+paused.Name(), "state/webhook/paused/cursor")
	r.expectLogged("consumer=drm-webhook-old")

	r.putRecord("shared", ofOtherCluster)
	r.endGrace()
	r.expectConsumers("inherited", "named", "paused", "theirs")
}

// An older release doesn't list itself as an owner.
func TestConsumerWithAWaitingPullStays(t *testing.T) {
	r := newStreamRig(t, "")
	r.addConsumer("w", "a", "")
	c, err := r.stream.Consumer(r.ctx, "drm-webhook-w")
	if err == nil {
		_, err = c.Fetch(1, jetstream.FetchContext(r.ctx))
	}
	if err != nil {
		t.Fatal(err)
	}
	wait.UntilState(t, "the pull waits", func() (bool, string) {
		info, err := c.Info(r.ctx)
		return err == nil && info.NumWaiting == 1, fmt.Sprint(info, err)
	})
	r.endGrace()
	r.expectConsumers("w")
}

// The sweep doesn't wait for the removal, and the webhook returns before that has its turn.
func TestWebhookThatIsPutAgainKeepsItsConsumer(t *testing.T) {
	r := newStreamRig(t, "")
	spec, record := r.addConsumer("w", "a", "")
	r.trimmer.removals.slots = make(chan struct{}, 1)
	r.trimmer.removals.slots <- struct{}{}
	r.endGrace()
	r.put("resources/webhook/w", spec)
	<-r.trimmer.removals.slots
	r.expectConsumers("w")
	r.expectState("state/webhook/w/" + record.Name())
}

// A literal secret is not stored. Once no other webhook has its user, the attempts fail, and the record is dropped.
func TestConsumerWithALiteralSecret(t *testing.T) {
	const auth = `, "auth": {"type": "password", "username": "u", "password": "s3cret"}`
	r := newStreamRig(t, "s3cret")
	r.addConsumer("first", "a", auth)
	spec, record := r.addConsumer("last", "a", auth)
	r.put("resources/webhook/last", spec, "resources/webhook/stranger", strings.Replace(spec, `"u"`, `"other"`, 1))
	r.endGrace()
	r.expectConsumers("last")
	r.put("resources/webhook/last", "", "state/webhook/last/cursor", "")
	for range natslog.MaxRemovalAttempts {
		r.expectState("state/webhook/last/" + record.Name())
		r.endGrace()
		r.expectConsumers("last")
	}
	r.expectState()
	r.expectLogged("nats consumer rm ORDERS drm-webhook-last")
}

func TestRemovalPassesTheEgressGuardAndIsRetried(t *testing.T) {
	r := newStreamRig(t, "s3cret")
	file := filepath.Join(t.TempDir(), "password")
	specs.AllowFiles(filepath.Dir(file))
	if err := os.WriteFile(file, []byte("s3cret"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.addConsumer("w", "a", fmt.Sprintf(`, "auth": {"type": "password", "username": "u", "password": {"from_file": %q}}`, file))
	withLoopback := r.runner.env.NATS
	r.runner.env.NATS = natsconn.New(&egress.Guard{}, "", slog.New(slog.DiscardHandler))
	r.endGrace()
	r.expectConsumers("w")
	r.expectLogged("loopback")
	r.runner.env.NATS = withLoopback
	r.endGrace()
	r.expectConsumers()
	r.expectState()
}
