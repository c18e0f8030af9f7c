package pipeline

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// sinkState is how a sink responds to each batch.
type sinkState struct {
	delay time.Duration
	err   error
}

var (
	healthySink   = sinkState{delay: 30 * time.Millisecond}
	slowSink      = sinkState{delay: time.Second}
	hungSink      = sinkState{delay: time.Hour}
	silentSink    = sinkState{err: syscall.ECONNREFUSED}
	busySink      = sinkState{err: errors.New("503")}
	rejectingSink = sinkState{err: events.ErrInvalid} // for toTopic
)

const (
	oneByOne  = `"type": "receive", "batch": {"max": 1}`
	inBatches = `"type": "receive", "batch": {"max": 100}`
	lingering = `"type": "receive", "batch": {"max": 1000, "linger": "30s"}`
	toTopic   = `"type": "event", "topic": "a"`
)

var (
	plainSocket = Config{Buffer: &sink.BufferSpec{OnFull: sink.FullBlock}}
	plainStream = Config{HasGrace: true, IsReplaySure: func() bool { return true }}
	plainPoll   = Config{Replays: true, HasGrace: true, IsReplaySure: func() bool { return false }}
)

// movingFeed is a Feed with a node that wants to move it. It must be used in a synctest bubble.
type movingFeed struct {
	*Feed
	hooks          stall.Hooks
	sink           atomic.Pointer[sinkState]
	condition      atomic.Pointer[cluster.Condition]
	read, accepted atomic.Int64
	count          *metertest.Series
	messages       []sink.Message // that the sink receive has accepted
	reader         sync.WaitGroup
	stop           func() // ends the run, and waits for it
	loseClaim      func()
}

func openMovingFeed(t *testing.T, config Config, to string, state sinkState) *movingFeed {
	t.Helper()
	return (&movingFeed{}).open(t, config, to, state)
}

func (f *movingFeed) open(t *testing.T, config Config, to string, state sinkState) *movingFeed {
	t.Helper()
	f.sink.Store(&state)
	if err := specs.Decode([]byte(`{"retry": {"max": "1s", "give_up": "5s"}, `+to+`}`), &config.Sink); err != nil {
		t.Fatal(err)
	}
	f.count = metertest.New()
	meter := f.count.Meter
	env := newEnv(meter, sink.Output{})
	env.Sinks = sink.NewSet(sink.Options{
		ReceiveBatch: func(ctx context.Context, batch []sink.Message) error {
			err := f.respond(ctx, len(batch))
			if err == nil {
				f.messages = append(f.messages, batch...)
			}
			return err
		},
		Publish: func(ctx context.Context, batch []events.Event, _ bool) (receipts []events.Receipt) {
			err := f.respond(ctx, len(batch))
			for range batch {
				receipts = append(receipts, events.Receipt{Err: err})
			}
			return receipts
		},
	})
	held, loseClaim := context.WithCancel(t.Context())
	f.loseClaim = loseClaim
	ctx, cancel := context.WithCancel(held)
	report := func(c cluster.Condition) { f.condition.Store(&c) }
	f.Feed = Open(ctx, env, cluster.Claim{Key: cluster.Key{Kind: "test", ID: "a"}, Held: held, Report: report, Hooks: &f.hooks}, config)
	f.Show(cluster.Condition{State: control.StateConnected})
	f.stop = sync.OnceFunc(func() {
		cancel()
		f.reader.Wait()
		f.CloseBuffer(new(time.Now()))
		f.Close(nil)
	})
	t.Cleanup(f.stop)
	return f
}

func (f *movingFeed) respond(ctx context.Context, n int) error {
	state := f.sink.Load()
	if err := times.Sleep(ctx, state.delay); err != nil {
		return err
	}
	if state.err == nil {
		f.accepted.Add(int64(n))
	}
	return state.err
}

// startReading queues n messages, with a pause after each, until the run ends.
func (f *movingFeed) startReading(n int, pause time.Duration) {
	f.reader.Go(func() {
		for i := 0; i < n && f.ctx.Err() == nil; i++ {
			_ = f.Push(&sink.Item{Type: "t", Data: strconv.AppendInt(nil, f.read.Add(1), 10)}) // it may block or drop
			if f.config.Buffer == nil {
				_ = f.Flush() // it fails when the run has ended
			}
			time.Sleep(pause)
		}
	})
}

// askFor asks as a node does, until the feed may move or d has passed.
func (f *movingFeed) askFor(d time.Duration) stall.MoveVerdict {
	for end := time.Now().Add(d); ; time.Sleep(100 * time.Millisecond) {
		synctest.Wait()
		if v := f.hooks.JudgeMove(); v != stall.Stay || time.Now().After(end) {
			return v
		}
	}
}

func TestWhichFeedsMayMove(t *testing.T) {
	small := func(onFull string) Config {
		return Config{Buffer: &sink.BufferSpec{MaxMessages: 5, MaxBytes: 100, OnFull: onFull}}
	}
	for name, c := range map[string]struct {
		config   Config
		to       string
		sink     sinkState
		messages int
		want     stall.MoveVerdict
	}{
		"empty":                   {plainSocket, oneByOne, silentSink, 0, stall.MoveWhenEmpty},
		"no answer":               {plainSocket, oneByOne, silentSink, 1, stall.Stay},
		"503":                     {plainSocket, oneByOne, busySink, 1, stall.Stay},
		"hung":                    {plainSocket, oneByOne, hungSink, 1, stall.Stay},
		"rejected":                {plainSocket, toTopic, rejectingSink, 1, stall.Stay},
		"backlog":                 {plainSocket, oneByOne, slowSink, 500, stall.Stay},
		"linger hides the outage": {plainSocket, lingering, silentSink, 1, stall.Stay},
		"full, block":             {small(sink.FullBlock), oneByOne, silentSink, 9, stall.Stay},
		"full, drop_oldest":       {small(sink.FullDropOldest), oneByOne, silentSink, 9, stall.Move},
		"full, drop_newest":       {small(sink.FullDropNewest), oneByOne, busySink, 9, stall.Move},
		"on_error drop":           {plainSocket, oneByOne + `, "on_error": "drop"`, silentSink, 500, stall.Move},
		"socket that replays":     {Config{Buffer: plainSocket.Buffer, Replays: true}, oneByOne, busySink, 9, stall.Move},
		"stream without ids":      {plainStream, oneByOne, silentSink, 1, stall.Stay},
		"cursor, 503":             {Config{Replays: true}, oneByOne, busySink, 1, stall.Move},
		"cursor, rejected":        {Config{Replays: true}, toTopic, rejectingSink, 1, stall.Stay},
		"no cursor, 503":          {plainPoll, oneByOne, busySink, 1, stall.Stay},
		"no cursor, no answer":    {plainPoll, oneByOne, silentSink, 1, stall.Move},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := openMovingFeed(t, c.config, c.to, c.sink)
			f.startReading(c.messages, time.Millisecond)
			if got := f.askFor(3 * time.Minute); got != c.want {
				t.Errorf("%s: want the verdict %d, got %d", name, c.want, got)
			}
			time.Sleep(2 * time.Second) // the error follows the verdict within a second
			remedy := "a repair keeps its buffer, and drm drain gives it up"
			if c.sink.err == nil {
				remedy = "it moves once it has caught up, whereas drm restart or drm drain would"
			}
			err, want := f.condition.Load().Err, c.want == stall.Stay
			if got := strings.Contains(fmt.Sprint(err), stall.StayPrefix+remedy); got != want {
				t.Errorf("%s: want the remedy in the error: %t, got %v", name, want, err)
			}
		})
	}
}

// The backlog is in the buffer, in one that has overflowed, or in the connection of a stream or a blocked socket.
func TestAFeedStaysAfterARepairUntilItHasCaughtUp(t *testing.T) {
	overflowing := Config{Buffer: &sink.BufferSpec{MaxMessages: 300, OnFull: sink.FullDropNewest}}
	blocked := Config{Buffer: &sink.BufferSpec{MaxMessages: 20, MaxBytes: 1000, OnFull: sink.FullBlock}}
	for i, config := range []Config{plainSocket, overflowing, plainStream, blocked} {
		synctest.Test(t, func(t *testing.T) {
			f := openMovingFeed(t, config, oneByOne, silentSink)
			f.startReading(301, 0)
			time.Sleep(time.Minute)
			f.sink.Store(&healthySink)
			time.Sleep(2 * time.Second)
			want := int64(300)
			if config.Buffer == blocked.Buffer { // the last ones need only have left the connection
				want -= int64(blocked.Buffer.MaxMessages)
			}
			if got := f.askFor(time.Minute); got != stall.MoveWhenEmpty || f.accepted.Load() < want {
				t.Errorf("feed %d: want a move after %d messages, got the verdict %d after %d", i, want, got, f.accepted.Load())
			}
		})
	}
}

// The sink accepts ten messages a second. A flush would keep the source unread for as long as the backlog lasts.
func TestAFeedThatIsBehindStays(t *testing.T) {
	blocked := Config{Buffer: &sink.BufferSpec{MaxMessages: 20, MaxBytes: 1000, OnFull: sink.FullBlock}}
	slow := sinkState{delay: 100 * time.Millisecond}
	for name, c := range map[string]struct {
		config Config
		burst  int
		pause  time.Duration
		want   stall.MoveVerdict
	}{
		"a growing backlog":       {plainSocket, 0, 70 * time.Millisecond, stall.Stay},
		"a full buffer":           {blocked, 0, 50 * time.Millisecond, stall.Stay},
		"a steady backlog of 1 s": {plainSocket, 10, 100 * time.Millisecond, stall.Stay},
		"no backlog":              {plainSocket, 0, 100 * time.Millisecond, stall.MoveWhenEmpty},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := openMovingFeed(t, c.config, oneByOne, slow)
			f.startReading(c.burst, 0)
			f.startReading(1e6, c.pause)
			time.Sleep(5 * time.Second)
			if got := f.askFor(time.Minute); got != c.want {
				t.Errorf("%s: want the verdict %d, got %d", name, c.want, got)
			}
		})
	}
}

// The source is not read during a flush, so a move after a burst would lose what arrives while the burst is delivered.
func TestAFeedCatchesUpWithABurstBeforeItMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := openMovingFeed(t, plainSocket, oneByOne, sinkState{delay: 100 * time.Millisecond})
		f.startReading(300, 0)
		f.startReading(1e6, 200*time.Millisecond)
		time.Sleep(4 * time.Second)
		got := f.askFor(2 * time.Minute)
		if waiting := f.read.Load() - f.accepted.Load(); got != stall.MoveWhenEmpty || waiting > 2 {
			t.Errorf("want a move with a backlog of at most 2, got the verdict %d with %d messages", got, waiting)
		}
	})
}

// A feed gives its buffer up only while its failing sink keeps it from connecting again.
func TestAFeedThatIsCutOffMoves(t *testing.T) {
	fullSocket := Config{Buffer: &sink.BufferSpec{MaxMessages: 100, MaxBytes: 1 << 20, OnFull: sink.FullBlock}}
	for name, c := range map[string]struct {
		config  Config
		sink    sinkState
		downFor time.Duration
		want    stall.MoveVerdict
	}{
		"a socket":            {fullSocket, silentSink, time.Hour, stall.Move},
		"an offline server":   {plainSocket, silentSink, time.Hour, stall.Stay},
		"a stream":            {plainStream, silentSink, time.Hour, stall.Move},
		"a patient server":    {fullSocket, silentSink, 0, stall.Stay},
		"a quick reconnect":   {fullSocket, silentSink, 10 * time.Second, stall.Stay},
		"a working sink":      {fullSocket, slowSink, time.Hour, stall.Stay},
		"a source that waits": {Config{Replays: true}, rejectingSink, time.Hour, stall.Stay},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, endsAt := openMovingFeed(t, c.config, toTopic+`, "batch": {"max": 1}`, c.sink), time.Now().Add(time.Minute)
			f.WatchConnection(func() bool { return time.Now().Before(endsAt) || time.Since(endsAt) >= c.downFor })
			f.startReading(500, 0)
			if got := f.askFor(3 * time.Minute); got != c.want || time.Now().Before(endsAt) {
				t.Errorf("%s: want the verdict %d after the connection's end, got %d after %s", name, c.want, got, time.Since(endsAt))
			}
		})
	}
}

// The buffer is never empty, and the sink changes for ten seconds just before the run stops.
func TestABusyFeedMovesWithoutALoss(t *testing.T) {
	for _, config := range []Config{plainSocket, plainStream, plainPoll} {
		for _, to := range []string{inBatches, lingering, toTopic} {
			for _, state := range []sinkState{healthySink, slowSink, silentSink, rejectingSink} {
				synctest.Test(t, func(t *testing.T) {
					f := openMovingFeed(t, config, to, healthySink)
					f.startReading(1e6, 7*time.Millisecond)
					if got := f.askFor(time.Second); got != stall.MoveWhenEmpty {
						t.Fatalf("%s: want a move within a second, got the verdict %d", to, got)
					}
					f.sink.Store(&state)
					defer time.AfterFunc(10*time.Second, func() { f.sink.Store(&healthySink) }).Stop()
					time.Sleep(50 * time.Millisecond)
					f.hooks.SetStop(stall.Stop{FlushUntil: time.Now().Add(flushTime), IsOptional: true})
					began := time.Now()
					f.stop()
					if took := time.Since(began); f.accepted.Load() != f.read.Load() || took > 12*time.Second {
						t.Errorf("%s, %v: want all %d messages within 12s, got %d in %s",
							to, state, f.read.Load(), f.accepted.Load(), took)
					}
				})
			}
		}
	}
}
