//go:build linux && e2e

package conservation

import (
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/natstest"
)

// natsSink is a JetStream stream for the subjects below "out".
type natsSink struct {
	t       *testing.T
	server  *natstest.Server
	client  jetstream.JetStream
	stream  jetstream.Stream
	lastSeq uint64
	suffix  string // of each subject
}

func startNATSSink(suffix string) func(*stage) sink {
	return func(s *stage) sink {
		n := &natsSink{t: s.t, server: natstest.Start(s.t), suffix: suffix}
		n.connect()
		return n
	}
}

func (n *natsSink) connect() {
	n.client = n.server.JetStream(n.t)
	n.configureStream("out.>", natsMaxSize)
}

func (n *natsSink) configureStream(subject string, maxSize int32) {
	var err error
	config := jetstream.StreamConfig{Name: "out", Subjects: []string{subject}, MaxMsgSize: maxSize}
	n.stream, err = n.client.CreateOrUpdateStream(newTimeoutContext(n.t), config)
	must(n.t, err)
}

func (n *natsSink) makeSpec(id string) object {
	return object{"type": "nats", "url": n.server.URL, "subject": "out." + id + n.suffix}
}

func (n *natsSink) readEvents() (events []rawEvent) {
	ctx := newTimeoutContext(n.t)
	info, err := n.stream.Info(ctx)
	must(n.t, err)
	if info.State.LastSeq == n.lastSeq {
		return nil
	}
	consumer, err := n.stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: n.lastSeq + 1, AckPolicy: jetstream.AckNonePolicy,
		MemoryStorage: true, InactiveThreshold: long.Timeout(),
	})
	must(n.t, err)
	batch, err := consumer.Fetch(int(info.State.LastSeq-n.lastSeq), jetstream.FetchMaxWait(long.Timeout()))
	must(n.t, err)
	for m := range batch.Messages() {
		events = append(events, rawEvent{m.Subject(), m.Data()})
	}
	must(n.t, batch.Error())
	must(n.t, n.stream.DeleteConsumer(ctx, consumer.CachedInfo().Name))
	n.lastSeq += uint64(len(events))
	return events
}

// rejectAll lowers max_msg_size below the size of any event.
func (n *natsSink) rejectAll() func() {
	n.configureStream("out.>", 16)
	return func() { n.configureStream("out.>", natsMaxSize) }
}

func (n *natsSink) goDown() func() {
	n.server.Stop()
	return func() {
		n.server.Start(n.t)
		n.connect()
	}
}

// hang replaces the stream with a subscriber that never acknowledges. The server runs in this process, so it can't be
// frozen.
func (n *natsSink) hang() func() {
	silent, err := n.client.Conn().Subscribe("out.>", func(*nats.Msg) {})
	must(n.t, err)
	n.configureStream("elsewhere", natsMaxSize)
	return func() {
		n.configureStream("out.>", natsMaxSize)
		must(n.t, silent.Unsubscribe())
	}
}
