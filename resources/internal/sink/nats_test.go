//go:build e2e

package sink

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/natstest"
)

// An oversized message is abandoned, even if only its headers make it too large. The rest of its batch is delivered.
func TestTooLargeForNATS(t *testing.T) {
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	narrow := jetstream.StreamConfig{Name: "NARROW", Subjects: []string{"narrow"}, MaxMsgSize: 1000}
	if _, err := js.CreateStream(t.Context(), narrow); err != nil {
		t.Fatal(err)
	}
	natstest.CreateStream(t, js, "WIDE", "wide")
	for fields, size := range map[string]int{
		`"subject": "narrow"`:                   1000,
		`"subject": "wide"`:                     1<<20 - 20,
		`"subject": "wide", "jetstream": false`: 1<<20 - 20,
	} {
		ctx, cancel := context.WithCancelCause(t.Context())
		s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "format": "raw", `+fields+`}`), func(err error) {
			if err != nil {
				cancel(err)
			}
		})
		messages := sampleMessages(3)
		messages[1].Data = make([]byte, size)
		var refused *RefusedError
		if err := deliver(ctx, s, messages); !errors.As(err, &refused) || refused.Messages != 1 || !strings.Contains(err.Error(), "7-2: the message exceeds") {
			t.Errorf("%s: deliver returned %v", fields, err)
		}
		s.Close()
		cancel(nil)
	}
	for _, name := range []string{"NARROW", "WIDE"} {
		if stream, err := js.Stream(t.Context(), name); err != nil || stream.CachedInfo().State.Msgs != 2 {
			t.Errorf("stream %s: %+v (%v)", name, stream, err)
		}
	}
}

// Messages that the server drops for lack of publish permission do not count as accepted, and the sink reports the
// reason.
func TestNATSForbidsToPublish(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t, func(o *server.Options) {
		may := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"feed"}}}
		o.Users = []*server.User{{Username: "drm", Password: "secret", Permissions: may}}
	})
	for _, jetStream := range []bool{false, true} {
		for _, messages := range [][]Message{sampleMessages(1), sampleMessages(3)} {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			s := newLocalSet(Options{}).open(readSpec(t, fmt.Sprintf(`{"type": "nats", "url": %q, "subject": "feed", "jetstream": %t, "timeout": "200ms",
				"auth": {"type": "password", "username": "drm", "password": "secret"}}`, srv.URL, jetStream)), func(err error) {
				if strings.Contains(fmt.Sprint(err), `Publish to "feed"; see auth`) {
					cancel()
				}
			})
			if err := deliver(ctx, s, messages); !errors.Is(err, context.Canceled) {
				t.Errorf("jetstream %t, %d messages: deliver returned %v", jetStream, len(messages), err)
			}
			s.Close()
		}
	}
}

// countdownContext is a context whose Err is set after a number of calls, without Done being closed.
type countdownContext struct {
	context.Context
	left atomic.Int64
}

func (b *countdownContext) Err() error {
	if b.left.Add(-1) < 0 {
		return cluster.ErrTrustEnded
	}
	return nil
}

// If trust ends in the middle of a batch, the remaining messages are not published.
func TestNATSTrustEndsDuringABatch(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	stream := natstest.CreateStream(t, js, "KEPT", "kept")
	for _, kept := range []bool{false, true} {
		subject := map[bool]string{false: "feed", true: "kept"}[kept]
		subscription, err := js.Conn().SubscribeSync("feed")
		if err != nil {
			t.Fatal(err)
		}
		s := newLocalSet(Options{}).open(readSpec(t, fmt.Sprintf(`{"type": "nats", "url": %q, "subject": %q, "jetstream": %t}`, srv.URL, subject, kept)), ignore)
		if err := deliver(t.Context(), s, sampleMessages(1)); err != nil { // connect first
			t.Fatal(err)
		}
		ctx := &countdownContext{Context: t.Context()}
		ctx.left.Store(50)
		if err := deliver(ctx, s, sampleMessages(200)); !errors.Is(err, cluster.ErrTrustEnded) {
			t.Errorf("jetstream %t: deliver returned %v", kept, err)
		}
		s.Close()
		if err := js.Conn().Flush(); err != nil {
			t.Fatal(err)
		}
		n, _, err := subscription.Pending()
		if kept {
			var info *jetstream.StreamInfo
			if info, err = stream.Info(t.Context()); err == nil {
				n = int(info.State.Msgs)
			}
		}
		if err != nil || n > 100 {
			t.Errorf("jetstream %t: %d messages were published (%v)", kept, n, err)
		}
	}
}

// A server that stops reading does not delay shutdown: the sink closes the connection, instead of waiting for the write
// timeout. TestBindInterruptsABlockedWrite in natsconn checks how soon.
func TestNATSServerReadsNothing(t *testing.T) {
	srv := natstest.Start(t, func(o *server.Options) { o.MaxPayload = 32 << 20 })
	natstest.CreateStream(t, srv.JetStream(t), "FEED", "feed")
	for _, jetStream := range []bool{false, true} {
		if err := cancelBlockedSend(t, srv, jetStream); !errors.Is(err, net.ErrClosed) {
			t.Errorf("jetstream %t: the connection ended with %v; want it closed by the sink", jetStream, err)
		}
	}
}

// cancelBlockedSend cancels a delivery to a server that has stopped reading, and returns why the connection then ended.
func cancelBlockedSend(t *testing.T, srv *natstest.Server, jetStream bool) error {
	moved := errors.New("moved")
	ctx, cancel := context.WithCancelCause(t.Context())
	r := relayTo(t, strings.TrimPrefix(srv.URL, "nats://"))
	over := make(chan struct{})
	defer close(over)
	r.onRequest = func(b []byte) {
		if ctx.Err() == nil && bytes.Contains(b, []byte("xxxxxxxx")) {
			cancel(moved)
			<-over
		}
	}
	r.run(t)
	s := newLocalSet(Options{}).open(readSpec(t, fmt.Sprintf(`{"type": "nats", "url": "nats://%s", "subject": "feed", "jetstream": %t, "timeout": "5m"}`, r.Addr(), jetStream)), ignore)
	defer s.Close()
	waiting, stop := context.WithTimeout(t.Context(), testTimeout)
	defer stop()
	conn, err := s.target.(*natsTarget).conn.Get(waiting)
	if err != nil {
		t.Fatal(err)
	}
	closed := conn.StatusChanged(nats.CLOSED)
	messages := sampleMessages(2)
	messages[0].Data = bytes.Repeat([]byte("x"), 20<<20) // more than the socket buffers hold
	if err := deliver(ctx, s, messages); !errors.Is(err, moved) {
		t.Fatalf("deliver returned %v; want %v", err, moved)
	}
	select {
	case <-closed:
	case <-waiting.Done():
		t.Fatalf("jetstream %t: the delivery was not over, or the connection still open, after %v", jetStream, testTimeout)
	}
	return conn.LastError()
}

// The shared connection has one subscription for acknowledgements, however many batches are sent.
func TestJetStreamLeavesNothingBehind(t *testing.T) {
	srv := natstest.Start(t)
	natstest.CreateStream(t, srv.JetStream(t), "FEED", "feed")
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed"}`), ignore)
	defer s.Close()
	for range 5 {
		if err := deliver(t.Context(), s, sampleMessages(1)); err != nil {
			t.Fatal(err)
		}
	}
	conn, err := s.target.(*natsTarget).conn.Get(t.Context())
	if err != nil || conn.NumSubscriptions() != 1 {
		t.Errorf("%d subscriptions (%v)", conn.NumSubscriptions(), err)
	}
}

// Retries against an unresponsive stream do not leak memory.
func TestJetStreamIsSilent(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "FEED", Subjects: []string{"feed"}, NoAck: true}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	silent := 0
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "timeout": "100ms", "retry": {"initial": "10ms"}}`), func(err error) {
		if strings.Contains(fmt.Sprint(err), "no response within 100ms") {
			silent++
		}
		if silent == 3 {
			cancel()
		}
	})
	defer s.Close()
	if err := deliver(ctx, s, sampleMessages(1)); !errors.Is(err, context.Canceled) {
		t.Errorf("deliver returned %v", err)
	}
	client, err := s.target.(*natsTarget).conn.JetStream(t.Context())
	if err != nil || client.PublishAsyncPending() != 0 {
		t.Errorf("%d wait for an answer (%v)", client.PublishAsyncPending(), err)
	}
}

// If a nearly full stream rejects a large message, the small messages behind it wait although they would fit.
func TestJetStreamKeepsOrderInTrouble(t *testing.T) {
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	full := jetstream.StreamConfig{Name: "FEED", Subjects: []string{"feed"}, MaxBytes: 100_000, Discard: jetstream.DiscardNew}
	stream, err := js.CreateStream(t.Context(), full)
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{60_000, 39_800} {
		if _, err := js.Publish(t.Context(), "feed", make([]byte, size)); err != nil {
			t.Fatal(err)
		}
	}
	ballast := []uint64{2, 1}
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "retry": {"initial": "10ms"}}`), func(err error) {
		if err != nil && len(ballast) > 0 {
			if err := stream.DeleteMsg(t.Context(), ballast[0]); err != nil {
				t.Error(err)
			}
			ballast = ballast[1:]
		}
	})
	defer s.Close()
	messages := sampleMessages(4)
	messages[0].Data = []byte(strings.Repeat("x", 50_000))
	if err := deliver(t.Context(), s, messages); err != nil {
		t.Fatal(err)
	}
	expectOrder(t, stream, 3, 4)
}

// expectOrder checks that the n messages of stream starting at first are in the order of their IDs.
func expectOrder(t *testing.T, stream jetstream.Stream, first, n uint64) {
	t.Helper()
	var order []string
	for seq := first; seq < first+n; seq++ {
		m, err := stream.GetMsg(t.Context(), seq)
		if err != nil {
			t.Fatal(err)
		}
		order = append(order, m.Header.Get(jetstream.MsgIDHeader))
	}
	if !slices.IsSorted(order) {
		t.Errorf("stored in the order %v", order)
	}
}

// A stream that supports chains stores no message after one that it temporarily rejects, even on the very first
// failure.
func TestJetStreamKeepsOrderFromTheFirstTrouble(t *testing.T) {
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{
		Name: "FEED", Subjects: []string{"feed"}, MaxBytes: 100_000, Discard: jetstream.DiscardNew, AllowBatchPublish: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish(t.Context(), "feed", make([]byte, 60_000)); err != nil {
		t.Fatal(err)
	}
	var reported []error
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "retry": {"initial": "10ms"}}`), func(err error) {
		if reported = append(reported, err); len(reported) == 1 {
			if err := stream.DeleteMsg(t.Context(), 1); err != nil {
				t.Error(err)
			}
		}
	})
	defer s.Close()
	messages := sampleMessages(5)
	messages[2].Data = []byte(strings.Repeat("x", 50_000))
	if err := deliver(t.Context(), s, messages); err != nil {
		t.Fatal(err)
	}
	expectOrder(t, stream, 2, 5)
	if len(reported) != 2 || !strings.Contains(fmt.Sprint(reported[0]), "maximum bytes") {
		t.Errorf("told %v", reported)
	}
}

// A server without chains stores and acknowledges the first message of a chain like any other. The sink then falls back
// to ordinary publishing, and uses that directly for later batches.
func TestJetStreamOfAnOldServer(t *testing.T) {
	srv := natstest.Start(t)
	conn, err := nats.Connect(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stored := make(chan string, 100)
	if _, err := conn.Subscribe("feed", func(m *nats.Msg) {
		stored <- strings.TrimPrefix(m.Header.Get(nats.MsgIdHdr), "drm/websocket/feed/7-")
		if err := m.Respond([]byte(`{"stream": "FEED", "seq": 1}`)); err != nil {
			t.Error(err)
		}
	}); err != nil || conn.Flush() != nil {
		t.Fatal(err)
	}
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "batch": {"max": 3}}`), ignore)
	defer s.Close()
	if err := deliver(t.Context(), s, sampleMessages(6)); err != nil {
		t.Fatal(err)
	}
	var got []string
	for range len(stored) { // all were acknowledged by now
		got = append(got, <-stored)
	}
	if fmt.Sprint(got) != "[1 1 2 3 4 5 6]" {
		t.Errorf("stored were %v", got)
	}
}

// A JetStream stream stores each message once and in order, however often it is sent. All resources share a connection.
func TestJetStream(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	for _, chained := range []bool{false, true} {
		name := fmt.Sprint("FEED-", chained)
		stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name + ".>"}, AllowBatchPublish: chained})
		if err != nil {
			t.Fatal(err)
		}
		before := srv.Connects(t)
		set := newLocalSet(Options{})
		spec := readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "`+name+`.{kind}.{id}"}`)
		var senders sync.WaitGroup
		for i := range 5 {
			s := set.open(spec, func(err error) {
				if err != nil {
					t.Errorf("%s: %v", name, err)
				}
			})
			defer s.Close()
			messages := sampleMessages(300)
			for j := range messages {
				messages[j].Source = fmt.Sprint("drm/websocket/a.", i)
			}
			senders.Go(func() {
				for _, part := range [][]Message{messages[:150], messages[50:], messages} {
					send(t, s, part)
				}
			})
		}
		senders.Wait()
		info, err := stream.Info(t.Context())
		if err != nil || info.State.Msgs != 1500 || info.State.NumSubjects != 5 {
			t.Fatalf("%+v (%v)", info, err)
		}
		last, err := stream.GetLastMsgForSubject(t.Context(), name+".websocket.a%2E3")
		if err != nil || last.Header.Get("drm-fence") != "7" || !strings.Contains(string(last.Data), `"id":"7-300"`) {
			t.Errorf("the last is %+v (%v)", last, err)
		}
		if n := srv.Connects(t) - before; n != 1 {
			t.Errorf("%d connections", n)
		}
	}
}

// While no stream matches the subject or the server is down, the sink reports the error and retries. A message above
// the server's size limit is abandoned.
func TestJetStreamIsUnavailable(t *testing.T) {
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	var once sync.Once
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "timeout": "2s", "retry": {"max": "200ms"}}`), func(err error) {
		if err != nil && strings.Contains(err.Error(), "no stream stores this subject") {
			once.Do(func() { natstest.CreateStream(t, js, "FEED", "feed") })
		}
	})
	defer s.Close()
	if err := deliver(t.Context(), s, sampleMessages(2)); err != nil {
		t.Fatal(err)
	}
	srv.Stop()
	done := make(chan error)
	go func() { done <- deliver(t.Context(), s, sampleMessages(4)[2:]) }()
	srv.Start(t)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	stream, err := js.Stream(t.Context(), "FEED")
	if err != nil || stream.CachedInfo().State.Msgs != 4 {
		t.Errorf("%+v (%v)", stream, err)
	}
	big := sampleMessages(2)
	big[0].Data = make([]byte, 2<<20)
	var refused *RefusedError
	if err := deliver(t.Context(), s, big); !errors.As(err, &refused) || refused.Messages != 1 || !strings.Contains(err.Error(), "max_payload") {
		t.Errorf("deliver returned %v", err)
	}
}

// Core NATS delivers messages to current subscribers, in raw format if configured.
func TestPlainNATS(t *testing.T) {
	srv := natstest.Start(t)
	conn, err := nats.Connect(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	sub, err := conn.SubscribeSync("feed.*")
	if err != nil || conn.Flush() != nil {
		t.Fatal(err)
	}
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed.{id}", "jetstream": false, "format": "raw"}`), ignore)
	defer s.Close()
	if err := deliver(t.Context(), s, sampleMessages(3)); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		m, err := sub.NextMsg(testTimeout)
		if err != nil || m.Subject != "feed.feed" || string(m.Data) != fmt.Sprint("m", i) {
			t.Fatalf("message %d: %+v (%v)", i, m, err)
		}
	}
}

// Nothing is sent if the claim ended while the sink waited for a connection or checked whether the topic is full.
func TestEndsWhileWaiting(t *testing.T) {
	srv := natstest.Start(t)
	stream := natstest.CreateStream(t, srv.JetStream(t), "FEED", "feed")
	set := newLocalSet(Options{
		Full: func(context.Context, string) error { return nil },
		Publish: func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
			t.Error("an event was published")
			return make([]events.Receipt, len(es))
		},
	})
	for _, spec := range []string{`{"type": "nats", "url": "` + srv.URL + `", "subject": "feed"}`, `{"type": "event", "topic": "feed"}`} {
		s := set.open(readSpec(t, spec), ignore)
		if err := deliver(&lateExpiryContext{Context: t.Context(), once: true}, s, sampleMessages(1)); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: deliver returned %v", spec, err)
		}
		s.Close()
	}
	if info, err := stream.Info(t.Context()); err != nil || info.State.Msgs != 0 {
		t.Errorf("the stream has %+v (%v)", info, err)
	}
}

// A server without headers, such as any before NATS 2.2, is reported with the remedy.
func TestNATSWithoutHeaders(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t, func(o *server.Options) { o.NoHeaderSupport, o.JetStream = true, false })
	ctx, stop := context.WithCancelCause(t.Context())
	defer stop(nil)
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed"}`), func(err error) { stop(err) })
	defer s.Close()
	if err := deliver(ctx, s, sampleMessages(3)); err == nil || !strings.Contains(fmt.Sprint(context.Cause(ctx)), "use NATS 2.2 or later") {
		t.Errorf("got %v, reported as %v; want the oldest version named", err, context.Cause(ctx))
	}
}

// A batch reaches several streams, which deduplicate it. A subject without a stream holds back only its own messages.
func TestNATSSubjectsFromMessages(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	streams := []jetstream.Stream{natstest.CreateStream(t, js, "A", "t.a"), natstest.CreateStream(t, js, "B", "t.b%2E%3E")}
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "t.${data}"}`), ignore)
	defer s.Close()
	for range 2 { // pipelined, and then singly
		expectUnsent(t, s, makeMessages("a", "c", "b.>", "a", "c", "b.>"), "t.c: no stream", 2, 5)
	}
	for _, stream := range streams {
		if info, err := stream.Info(t.Context()); err != nil || info.State.Msgs != 2 {
			t.Errorf("the stream is %+v (%v), want 2 messages", info, err)
		}
	}
}

// A stream keeps messages of different subjects that have the same id, and still discards a repeated one.
func TestOneIDOnTwoSubjects(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	stream := natstest.CreateStream(t, srv.JetStream(t), "T", "t.>")
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "t.${data}"}`), ignore)
	defer s.Close()
	messages := makeMessages("a", "b", "a")
	for i := range messages {
		messages[i].ID = "1"
	}
	if err := deliver(t.Context(), s, messages); err != nil {
		t.Fatal(err)
	}
	if info, err := stream.Info(t.Context()); err != nil || info.State.Msgs != 2 {
		t.Errorf("the stream is %+v (%v), want 2 messages", info, err)
	}
}

// Each of the sinks that share a connection learns which of its own subjects are denied, even one with a quote.
func TestPlainNATSDeniesManySinks(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t, func(o *server.Options) {
		may := &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{"*.open"}}}
		o.Users = []*server.User{{Username: "drm", Password: "secret", Permissions: may}}
	})
	set := newLocalSet(Options{})
	var senders sync.WaitGroup
	for i := range 20 {
		s := set.open(readSpec(t, fmt.Sprintf(`{"type": "nats", "url": %q, "subject": "f%d.${data}", "jetstream": false,
			"auth": {"type": "password", "username": "drm", "password": "secret"}}`, srv.URL, i)), ignore)
		defer s.Close()
		senders.Go(func() {
			for round := range 20 { // a new subject each time, so that no earlier violation can stand in
				err := s.target.send(t.Context(), makeMessages("open", fmt.Sprint(`shut"`, round), "open"))
				if partial, ok := errors.AsType[*partialError](err); !ok || len(partial.messages) != 1 || partial.messages[0].Seq != 2 {
					t.Errorf("sink %d returned %v, want only the second message denied", i, err)
					return
				}
			}
		})
	}
	senders.Wait()
}

// A subject for which the server would close the shared connection is rejected. The longest allowed one is accepted.
func TestSubjectTooLongForNATS(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	natstest.CreateStream(t, srv.JetStream(t), "LONG", strings.Repeat("x", 4000))
	for _, jetStream := range []bool{false, true} {
		for length, want := range map[int]string{4000: "<nil>", 4096: "rejects every message: publish message 7-3: the subject has 4096 bytes"} {
			ctx, cancel := context.WithCancelCause(t.Context())
			spec := fmt.Sprintf(`{"type": "nats", "url": %q, "subject": %q, "jetstream": %t}`, srv.URL, strings.Repeat("x", length), jetStream)
			s := newLocalSet(Options{}).open(readSpec(t, spec), func(err error) {
				if err != nil {
					cancel(err)
				}
			})
			if err := deliver(ctx, s, sampleMessages(3)); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("jetstream %t, %d bytes: got %v, want %s", jetStream, length, err, want)
			}
			s.Close()
			cancel(nil)
		}
	}
}
