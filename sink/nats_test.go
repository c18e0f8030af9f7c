package sink

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/natstest"
)

// A message that is too large, be it by its headers alone, is given up, and those beside it are not.
func TestTooLargeForNATS(t *testing.T) {
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	narrow := jetstream.StreamConfig{Name: "NARROW", Subjects: []string{"narrow"}, MaxMsgSize: 1000}
	if _, err := js.CreateStream(t.Context(), narrow); err != nil {
		t.Fatal(err)
	}
	natstest.Stream(t, js, "WIDE", "wide")
	for fields, size := range map[string]int{
		`"subject": "narrow"`:                   1000,
		`"subject": "wide"`:                     1<<20 - 20,
		`"subject": "wide", "jetstream": false`: 1<<20 - 20,
	} {
		ctx, cancel := context.WithCancelCause(t.Context())
		s := local(Options{}).Open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "format": "raw", `+fields+`}`), func(err error) {
			if err != nil {
				cancel(err)
			}
		})
		messages := sample(3)
		messages[1].Data = make([]byte, size)
		var refused *RefusedError
		if err := s.Send(ctx, messages); !errors.As(err, &refused) || refused.Messages != 1 || !strings.Contains(err.Error(), "7-2: it is larger than") {
			t.Errorf("%s: Send returned %v", fields, err)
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

// What the server drops, since the user may not publish there, doesn't count as taken, and the sink says why.
func TestNATSForbidsToPublish(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t, func(o *server.Options) {
		may := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"feed"}}}
		o.Users = []*server.User{{Username: "drm", Password: "secret", Permissions: may}}
	})
	for _, jetStream := range []bool{false, true} {
		for _, messages := range [][]Message{sample(1), sample(3)} {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			s := local(Options{}).Open(readSpec(t, fmt.Sprintf(`{"type": "nats", "url": %q, "subject": "feed", "jetstream": %t, "timeout": "200ms",
				"auth": {"type": "password", "username": "drm", "password": "secret"}}`, srv.URL, jetStream)), func(err error) {
				if strings.Contains(fmt.Sprint(err), `Publish to "feed"; see auth`) {
					cancel()
				}
			})
			if err := s.Send(ctx, messages); !errors.Is(err, context.Canceled) {
				t.Errorf("jetstream %t, %d messages: Send returned %v", jetStream, len(messages), err)
			}
			s.Close()
		}
	}
}

// brief is a context that is over by the clock after it has been asked some times, and tells nobody.
type brief struct {
	context.Context
	left atomic.Int64
}

func (b *brief) Err() error {
	if b.left.Add(-1) < 0 {
		return cluster.ErrTrustEnded
	}
	return nil
}

// Trust may end amid a batch: what was not published by then isn't any more.
func TestNATSTrustEndsAmidABatch(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	stream := natstest.Stream(t, js, "KEPT", "kept")
	for _, kept := range []bool{false, true} {
		subject := map[bool]string{false: "feed", true: "kept"}[kept]
		heard, err := js.Conn().SubscribeSync("feed")
		if err != nil {
			t.Fatal(err)
		}
		s := local(Options{}).Open(readSpec(t, fmt.Sprintf(`{"type": "nats", "url": %q, "subject": %q, "jetstream": %t}`, srv.URL, subject, kept)), ignore)
		if err := s.Send(t.Context(), sample(1)); err != nil { // it is connected
			t.Fatal(err)
		}
		ctx := &brief{Context: t.Context()}
		ctx.left.Store(50)
		if err := s.Send(ctx, sample(200)); !errors.Is(err, cluster.ErrTrustEnded) {
			t.Errorf("jetstream %t: Send returned %v", kept, err)
		}
		s.Close()
		if err := js.Conn().Flush(); err != nil {
			t.Fatal(err)
		}
		n, _, err := heard.Pending()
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

// A server that reads nothing holds up nobody who is to stop: with the time that a Buffer gives its sink, it is over
// within the stop budget. On a busy machine one time of many has to be.
func TestNATSServerReadsNothing(t *testing.T) {
	srv := natstest.Start(t)
	natstest.Stream(t, srv.JetStream(t), "FEED", "feed")
	for _, jetStream := range []bool{false, true} {
		took := parting
		for try := 0; try < 30 && took >= parting; try++ {
			took = unread(t, srv, jetStream)
		}
		if took >= parting {
			t.Errorf("jetstream %t: it took %s to stop", jetStream, took)
		}
	}
}

// unread sends what the server doesn't read, and returns how long that went on after it was to stop.
func unread(t *testing.T, srv *natstest.Server, jetStream bool) time.Duration {
	moved := errors.New("moved")
	ctx, cancel := context.WithCancelCause(t.Context())
	r := relayTo(t, strings.TrimPrefix(srv.URL, "nats://"))
	over := make(chan struct{})
	defer close(over)
	var stopped time.Time
	r.heard = func(b []byte) {
		if ctx.Err() == nil && bytes.Contains(b, []byte("xxx")) {
			stopped = time.Now()
			cancel(moved)
			<-over
		}
	}
	r.run(t)
	s := local(Options{}).Open(readSpec(t, fmt.Sprintf(`{"type": "nats", "url": "nats://%s", "subject": "feed", "jetstream": %t}`, r.Addr(), jetStream)), ignore)
	defer s.Close()
	messages := sample(20)
	for i := range messages {
		messages[i].Data = bytes.Repeat([]byte("x"), 900_000) // more than the buffers in between hold
	}
	if err := s.Send(ctx, messages); !errors.Is(err, moved) {
		t.Fatalf("Send returned %v", err)
	}
	return time.Since(stopped)
}

// However many batches are sent, the connection that all share has one subscription for the answers.
func TestJetStreamLeavesNothingBehind(t *testing.T) {
	srv := natstest.Start(t)
	natstest.Stream(t, srv.JetStream(t), "FEED", "feed")
	s := local(Options{}).Open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed"}`), ignore)
	defer s.Close()
	for range 5 {
		if err := s.Send(t.Context(), sample(1)); err != nil {
			t.Fatal(err)
		}
	}
	conn, err := s.target.(*subject).conn.Get(t.Context())
	if err != nil || conn.NumSubscriptions() != 1 {
		t.Errorf("%d subscriptions (%v)", conn.NumSubscriptions(), err)
	}
}

// A stream that doesn't answer costs no memory for each attempt.
func TestJetStreamIsSilent(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "FEED", Subjects: []string{"feed"}, NoAck: true}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	silent := 0
	s := local(Options{}).Open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "timeout": "100ms", "retry": {"initial": "10ms"}}`), func(err error) {
		if strings.Contains(fmt.Sprint(err), "no answer within 100ms") {
			silent++
		}
		if silent == 3 {
			cancel()
		}
	})
	defer s.Close()
	if err := s.Send(ctx, sample(1)); !errors.Is(err, context.Canceled) {
		t.Errorf("Send returned %v", err)
	}
	client, err := s.target.(*subject).conn.JetStream(t.Context())
	if err != nil || client.PublishAsyncPending() != 0 {
		t.Errorf("%d wait for an answer (%v)", client.PublishAsyncPending(), err)
	}
}

// While a full stream has room for small messages and not for the large one before them, these wait.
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
	s := local(Options{}).Open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "retry": {"initial": "10ms"}}`), func(err error) {
		if err != nil && len(ballast) > 0 {
			if err := stream.DeleteMsg(t.Context(), ballast[0]); err != nil {
				t.Error(err)
			}
			ballast = ballast[1:]
		}
	})
	defer s.Close()
	messages := sample(4)
	messages[0].Data = []byte(strings.Repeat("x", 50_000))
	if err := s.Send(t.Context(), messages); err != nil {
		t.Fatal(err)
	}
	expectOrder(t, stream, 3, 4)
}

// expectOrder makes sure that n messages of a stream, from the first on, are there in the order of their ids.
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

// A stream that allows it takes none of the messages behind one that it refuses for now, be it the first trouble there
// is.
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
	var told []error
	s := local(Options{}).Open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "retry": {"initial": "10ms"}}`), func(err error) {
		if told = append(told, err); len(told) == 1 {
			if err := stream.DeleteMsg(t.Context(), 1); err != nil {
				t.Error(err)
			}
		}
	})
	defer s.Close()
	messages := sample(5)
	messages[2].Data = []byte(strings.Repeat("x", 50_000))
	if err := s.Send(t.Context(), messages); err != nil {
		t.Fatal(err)
	}
	expectOrder(t, stream, 2, 5)
	if len(told) != 2 || !strings.Contains(fmt.Sprint(told[0]), "maximum bytes") {
		t.Errorf("told %v", told)
	}
}

// A server that doesn't know of chains takes the first message of one as any other, and says so. Then all are sent as
// it is used to, and what follows is at once.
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
	s := local(Options{}).Open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "batch": {"max": 3}}`), ignore)
	defer s.Close()
	if err := s.Send(t.Context(), sample(6)); err != nil {
		t.Fatal(err)
	}
	var got []string
	for range len(stored) { // each was answered by now
		got = append(got, <-stored)
	}
	if fmt.Sprint(got) != "[1 1 2 3 4 5 6]" {
		t.Errorf("stored were %v", got)
	}
}

// A stream of JetStream has each message once and in order, however often it is sent, and all resources share a
// connection.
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
		set := local(Options{})
		spec := readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "`+name+`.{kind}.{id}"}`)
		var senders sync.WaitGroup
		for i := range 5 {
			s := set.Open(spec, func(err error) {
				if err != nil {
					t.Errorf("%s: %v", name, err)
				}
			})
			defer s.Close()
			messages := sample(300)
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
		last, err := stream.GetLastMsgForSubject(t.Context(), name+".websocket.a_3")
		if err != nil || last.Header.Get("drm-fence") != "7" || !strings.Contains(string(last.Data), `"id":"7-300"`) {
			t.Errorf("the last is %+v (%v)", last, err)
		}
		if n := srv.Connects(t) - before; n != 1 {
			t.Errorf("%d connections", n)
		}
	}
}

// While no stream keeps the subject, or the server is away, the sink says so and sends when it is there. A message that
// is larger than the server takes is given up.
func TestJetStreamIsAway(t *testing.T) {
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	var once sync.Once
	s := local(Options{}).Open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed", "timeout": "2s", "retry": {"max": "200ms"}}`), func(err error) {
		if err != nil && strings.Contains(err.Error(), "no stream keeps this subject") {
			once.Do(func() { natstest.Stream(t, js, "FEED", "feed") })
		}
	})
	defer s.Close()
	if err := s.Send(t.Context(), sample(2)); err != nil {
		t.Fatal(err)
	}
	srv.Stop()
	done := make(chan error)
	go func() { done <- s.Send(t.Context(), sample(4)[2:]) }()
	srv.Start(t)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	stream, err := js.Stream(t.Context(), "FEED")
	if err != nil || stream.CachedInfo().State.Msgs != 4 {
		t.Errorf("%+v (%v)", stream, err)
	}
	big := sample(2)
	big[0].Data = make([]byte, 2<<20)
	var refused *RefusedError
	if err := s.Send(t.Context(), big); !errors.As(err, &refused) || refused.Messages != 1 || !strings.Contains(err.Error(), "max_payload") {
		t.Errorf("Send returned %v", err)
	}
}

// Plain NATS hands messages to whoever listens, raw if asked to.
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
	s := local(Options{}).Open(readSpec(t, `{"type": "nats", "url": "`+srv.URL+`", "subject": "feed.{id}", "jetstream": false, "format": "raw"}`), ignore)
	defer s.Close()
	if err := s.Send(t.Context(), sample(3)); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		m, err := sub.NextMsg(patience)
		if err != nil || m.Subject != "feed.feed" || string(m.Data) != fmt.Sprint("m", i) {
			t.Fatalf("message %d: %+v (%v)", i, m, err)
		}
	}
}
