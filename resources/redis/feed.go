package redis

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// feed is the state of one redis resource during one run.
type feed struct {
	*Runner
	ctx       context.Context
	spec      *spec
	claim     cluster.Claim // with Spec cleared
	out       *pipeline.Feed
	connector pipeline.Connector // of an ownConn, or for refused subscriptions
	subs      []*subscription

	keyEvents *keyEvents // nil unless a subscription may receive key events
	lost      *losses    // nil unless the mode is list

	refusals chan struct{} // signals that at least one subscription was refused

	mu         sync.Mutex        // protects the fields below; only the mutexes of out may be locked after it
	refusal    cluster.Condition // of the most recently refused subscriptions
	subCounts  [numSubStates]int // number of subscriptions in each state
	liveSince  time.Time         // since when all subscriptions are live
	pendingGap sink.Gap          // ended, but not yet queued; none if Reason is empty

	completeUntil *time.Time // argument for Feed.CloseBuffer; nil for streams and lists
}

// newFeed parses the claim's spec and returns a feed with an open pipeline.
func (r *Runner) newFeed(ctx context.Context, c cluster.Claim) (*feed, error) {
	spec, err := readSpec(c.Spec)
	if err != nil && !cluster.IsTolerated(err) {
		return nil, err
	}
	config := pipeline.Config{Sink: spec.Sink, Notify: spec.Notify, EmitGaps: spec.EmitGaps, Address: slog.String("server", spec.Target.String())}
	if config.Replays = spec.isPullMode(); !config.Replays {
		config.Buffer = &spec.Buffer
	}
	f := &feed{Runner: r, ctx: ctx, spec: spec, claim: c, refusals: make(chan struct{}, 1)}
	if spec.Mode == modeList {
		f.lost = &losses{}
		config.OnLost = f.lost.add
	}
	f.out = pipeline.Open(ctx, r.env, c, config)
	f.claim.Spec = nil // already parsed
	f.connector = f.out.NewConnector(&r.servers, &spec.Reconnect, c.Past)
	return f, nil
}

// chargeReads makes the replies on a connection that f has to itself, and its unread data, count against the node's memory.
// A reply waits for that until ctx ends. The caller must call f.out.Hold(0) when it has dealt with one.
func (f *feed) chargeReads(ctx context.Context, conn *redisconn.Conn) {
	f.out.WatchSocket(conn.Socket())
	conn.AskForRoom(func(size, limit int) error { return f.out.AwaitRoom(ctx, size, limit) })
}

// awaitRoom waits until there is memory for a reply that is too small to ask for it. It keeps none, because the server
// may hold the next read open.
func (f *feed) awaitRoom() error {
	defer f.out.Hold(0)
	return f.out.AwaitRoom(f.ctx, redisconn.SmallReply, redisconn.SmallReply)
}

// item is a pub/sub message, a stream entry or a list element.
type item struct {
	channel string // or the key of the stream or list
	pattern string
	id      string    // stream entries only; the same in every attempt and for every holder
	data    []byte    // nil if it was too long to be read
	since   time.Time // see sink.Item.Since
}

// exprEnv holds the variables available to a spec's expressions.
type exprEnv struct {
	Channel string    `expr:"channel"` // or the key of the stream or list
	Pattern string    `expr:"pattern"` // the pattern that matched, in mode pattern
	ID      string    `expr:"id"`      // the entry's ID, in mode stream
	Time    time.Time `expr:"time"`    // arrival time
	Data    any       `expr:"data"`    // parsed JSON, or the text if it is not JSON
}

// WithData implements pipeline.Env.
func (e exprEnv) WithData(item any) exprEnv {
	e.Data = item
	return e
}

// handleMessage queues a pub/sub message. It can block only if the connection is not shared.
func (f *feed) handleMessage(i item) {
	f.mu.Lock()
	f.flushGap() // a message may arrive before the other channels are confirmed
	f.mu.Unlock()
	_ = f.out.AwaitRoom(f.ctx, len(i.data), len(i.data)) // after a stop it is queued anyway
	defer f.out.Hold(0)
	if f.isTooLong(i.data) {
		f.dropTooLong(i, "")
	} else {
		f.queueItem(i)
	}
}

func (f *feed) isTooLong(data []byte) bool { return data == nil || len(data) > int(f.spec.MaxPayload) }

// queueItem passes a message to the pipeline, which accounts for it if it is not delivered.
func (f *feed) queueItem(i item) {
	f.out.CountMessage()
	f.out.RecordMessage(time.Now(), i.channel, i.data)
	env, endTurn := exprEnv{}, func() {}
	if f.spec.NeedsData() {
		endTurn = f.out.AwaitParsing(i.data)
		env = exprEnv{Channel: i.channel, Pattern: i.pattern, ID: i.id, Time: time.Now(), Data: expr.ParseData(i.data, f.spec.members...)}
	}
	var items [1]sink.Item // enough for most messages
	whole := sink.Item{ID: i.id, Type: "drm.redis.message", Subject: i.channel, Data: i.data, Since: i.since}
	batch := f.spec.Apply(f.out, items[:0], whole, env.Data, env)
	endTurn()
	_, _ = f.out.Queue(&batch)
}

// dropTooLong accounts for a message that exceeds max_payload. note is appended to the reason.
func (f *feed) dropTooLong(i item, note string) {
	f.out.CountMessage()
	f.out.RecordMessage(time.Now(), i.channel, i.data)
	f.out.Drop(metrics.DropTooBig, fmt.Errorf("a message was longer than %d bytes (max_payload)%s", f.spec.MaxPayload, note), i.since)
}
