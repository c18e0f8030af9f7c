package pipeline

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
	"unique"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/metrics/rates"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/sample"
	"github.com/drm-cluster/drm/resources/internal/sink"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Config describes the feed of one run.
type Config struct {
	Sink     sink.Spec
	Notify   notice.Spec
	EmitGaps bool
	Rules    relink.Rules
	// Buffer is nil if the source can wait. The kind then calls Flush after each batch, and nothing is sent once the
	// run has ended, because the next run reads it again.
	Buffer *sink.BufferSpec
	// HasGrace lets a feed without Buffer deliver what it has read after the run has ended.
	HasGrace bool
	// Replays means that the source sends unsettled messages again, so that they are not lost when the run ends. See
	// also Feed.SetReplays.
	Replays bool
	// IsReplaySure reports whether the source would really replay if the run stopped now. If so, a move that no
	// operator has asked for may discard the queue. The function must neither block nor call the Feed. It is nil if
	// Replays always holds. A feed that sets it also needs a Buffer or HasGrace.
	IsReplaySure func() bool
	// QuotesText means that an item that is text is delivered as a JSON string.
	QuotesText bool
	// Address is the attribute that names the source in the log.
	Address slog.Attr
	// Acks and OnSettled get the position up to which all is settled. OnLost gets the positions for which the sink has
	// a gap in place of a message, before they are settled. OnOvertaken is called when the sink has accepted messages
	// out of order. All are optional. The functions must neither block nor call the Feed.
	Acks        *Acks
	OnSettled   func(position uint64)
	OnLost      func(first, last uint64)
	OnOvertaken func()
	// FindPlace, if set, returns the source's own cursor after a position, such as a websocket's resume values. A run
	// that inherits this one's queue reads on from there, and so gets no message twice; see Feed.InheritedPlace.
	FindPlace func(position uint64) any
}

// Feed delivers the messages of one run to its sink, and reports the run's condition. Messages and gaps are numbered
// in the order in which they are queued, and a position is such a number. The methods that queue must not be called
// concurrently if positions are used. All others are safe for concurrent use.
type Feed struct {
	Tokens *tokens.Cache // shared by the source and the sink
	Gauge  Gauge         // of the feed's own connection, if it has one

	env    *kindenv.Env
	ctx    context.Context // of the run
	config Config
	key    cluster.Key
	epoch  int64
	node   unique.Handle[string]
	buffer sink.Buffer
	status status
	pacer  limit.Pacer

	deliveryCtx context.Context                 // see DeliveryContext
	isOpen      atomic.Pointer[func() bool]     // see WatchConnection; nil until then
	socket      footprint.Socket                // see WatchSocket
	response    atomic.Pointer[watchedResponse] // see WatchResponse; usually nil
	sinkFails   atomic.Bool                     // the sink is blocked, and not merely slow

	replays, hasPosition       atomic.Bool
	discarded                  atomic.Int32
	queued, settled, abandoned atomic.Uint64           // positions
	failedAt                   atomic.Uint64           // the first position that a failed expression holds back, or 0; see failed.go
	overflowedAt               atomic.Uint64           // the first unsettled position when the full buffer last dropped a message
	readLag                    atomic.Pointer[readLag] // nil while the connection has caught up
	lastLost                   uint64                  // a position; used only by the buffer's delivery
	findings                   findings                // see rules.go
	blockLoggedAt              *time.Time              // guarded by the buffer's mutex
	inherited                  *sink.Leftover          // nil unless the last run has left its buffer to this one
}

// Open returns the Feed of a run with the context ctx. The caller must close it.
func Open(ctx context.Context, env *kindenv.Env, c cluster.Claim, config Config) *Feed {
	if env.Sample != nil {
		config.Buffer = nil // Queue flushes, which keeps the report in order
	}
	f := &Feed{
		env: env, ctx: ctx, config: config, key: c.Key, epoch: c.Epoch, node: unique.Make(c.Node),
		Tokens: tokens.NewCache(ctx, env.Batcher, c), pacer: limit.NewPacer(ctx),
	}
	f.SetReplays(config.Replays)
	f.SetHasPosition(config.Replays)
	f.Gauge.meter, f.Gauge.kind = &env.Meter, c.Key.Kind
	f.status.ctx, f.status.publish, f.status.secrets = ctx, c.Report, f.Tokens.Secrets
	c.Report = f.status.setCondition
	f.status.notices = env.Notices.Watch(ctx, &c, config.Notify)
	f.status.report = c.Report
	f.Tokens.OnCheck, f.Tokens.Rules = f.status.showRefresh, config.Rules
	if config.Buffer == nil {
		var beginGrace func()
		c.Held, beginGrace = f.extendForGrace(c.Held)
		defer beginGrace()
	}
	f.deliveryCtx = c.Held
	f.buffer.Open(env.Sinks, config.Sink, config.Buffer, c, f.Tokens, (*owner)(f))
	f.buffer.Sink.SyncWhile(&f.hasPosition)
	f.Tokens.AssignLoginsToSink()
	if config.Acks != nil {
		config.Acks.countBuffered = f.buffer.Len
	}
	f.restoreLeftover()
	return f
}

// SetReplays says whether the source sends unsettled messages again, for a source that shows this only later. It starts
// as Config.Replays, which alone decides whether a failed expression holds the position back.
func (f *Feed) SetReplays(replays bool) { f.replays.Store(replays) }

// Discarded returns the number of buffered messages that CloseBuffer has left to a replay. They are counted in the
// metrics, but not shown as lost.
func (f *Feed) Discarded() int { return int(f.discarded.Load()) }

// ShowDiscardedAsLost shows n messages that a stop has discarded in the status and in a notice.
func (f *Feed) ShowDiscardedAsLost(n int) { f.recordLoss(n, errStopped) }

// Close ends the feed, after CloseBuffer. It takes the result of the run, and returns it without secrets.
func (f *Feed) Close(result error) error {
	f.Gauge.Set("")
	f.socket.Set(nil)
	f.observeProblems()
	f.Tokens.Close()
	result = f.Tokens.Secrets.HideResult(f.ctx, result)
	f.status.close(result)
	return result
}

// Pace waits for the feed's turn at the CPU if the node is congested. A reader calls it as soon as data has woken it.
func (f *Feed) Pace() { f.pacer.Pace(f.ctx) }

// CountMessage counts a message from the source. On a congested node, it first waits for the feed's turn at the CPU.
func (f *Feed) CountMessage() {
	f.Pace()
	f.env.Meter.Receive(f.key.Kind)
	f.env.Meter.Rates.Count(f.key, rates.Messages, 1)
}

// RecordMessage notes the time and size of a message, and copies it to clients that tail the resource.
func (f *Feed) RecordMessage(at time.Time, subject string, data []byte) {
	f.socket.CountRead(len(data))
	f.env.Meter.Rates.Record(f.key, f.epoch, at, subject, data)
}

// Sample returns the run of drm validate --sample, or nil on a node.
func (f *Feed) Sample() *sample.Run { return f.env.Sample }

// Observe adds a step that only the kind sees, such as "duplicate", to the report of a sample. On a node it does
// nothing.
func (f *Feed) Observe(step, id string, data any) {
	if f.env.Sample != nil {
		f.env.Sample.AddData(step, id, data)
	}
}

// GenerateID returns the id that the next queued message gets if it has none.
func (f *Feed) GenerateID() string { return f.formatID(f.Position() + 1) }

func (f *Feed) formatID(position uint64) string { return fmt.Sprintf("%d-%d", f.epoch, position) }

// Push queues an item. It may block, as buffer.on_full says. It returns sink.ErrFull if the item was dropped, which has
// been accounted for, and another error if the run has ended.
func (f *Feed) Push(i *sink.Item) error {
	if f.env.Sample != nil {
		f.env.Sample.AddItem(i.ID, i.Data)
	}
	f.queued.Add(1)
	f.releasePosition()
	if f.config.Buffer == nil && !i.Since.IsZero() { // Since is set only while the connection has caught up
		f.readLag.Store(nil)
	}
	return f.buffer.Push(f.ctx, *i)
}

// Drop accounts for a message that drm has decided not to deliver. reason is one of metrics.DropReasons, cause names
// the remedy, and since is as in sink.Item.
func (f *Feed) Drop(reason string, cause error, since time.Time) {
	f.holdPosition(reason)
	f.CountLoss(reason, 1, cause)
	f.EndGap(sink.Gap{From: since, Reason: cause.Error()})
}

// CountLoss is Drop for n messages, whose gap the caller queues.
func (f *Feed) CountLoss(reason string, n int, cause error) {
	f.env.Meter.Drop(f.key.Kind, reason, n)
	f.recordLoss(n, cause)
}

// Flush delivers the queued messages of a source that can wait. Settled then equals Position, unless the sink has
// rejected the last messages or an expression has failed on them. Only a later message can show whether they are bad, so
// the source should then read on, without storing its position or confirming it to the server. The error is the cause of
// the run's end.
func (f *Feed) Flush() error {
	if f.config.IsReplaySure != nil { // the source may be unable to replay
		defer f.trackReadLag()()
	}
	return f.buffer.Flush()
}

// ShareWrite lets a single queued message share its write with those of other feeds. That makes the Flush after it take
// up to a millisecond longer.
func (f *Feed) ShareWrite() { f.buffer.ShareWrite() }

// Linger waits up to sink.batch.linger after a batch of n messages, so that the next batch can accumulate at the
// source.
func (f *Feed) Linger(n int) { f.buffer.Sink.Linger(f.ctx, n, nil) }

// Position returns the position of the last queued message or gap.
func (f *Feed) Position() uint64 { return f.queued.Load() }

// Settled returns the position up to which everything is delivered, or is lost and covered by a gap that the sink has.
// It stays before failed messages until a later one has worked.
func (f *Feed) Settled() uint64 { return f.limitToFailure(f.settled.Load()) }

// Abandoned returns the position of the last message that the sink has given up on. It is above Settled while the sink
// lacks the gap for that message.
func (f *Feed) Abandoned() uint64 { return f.abandoned.Load() }

// IsSettled reports whether the source may forget everything up to a position.
func (f *Feed) IsSettled(position uint64) bool { return position <= f.Settled() }

// Log logs a message with the resource's attributes, and hides secrets in errors. A logger for each resource would cost
// several hundred bytes.
func (f *Feed) Log(level slog.Level, message string, args ...any) {
	if !f.env.Log.Enabled(f.ctx, level) {
		return
	}
	r := slog.NewRecord(time.Now(), level, message, 0) // Logger.Log would walk the stack only to find this line
	r.AddAttrs(slog.String("kind", f.key.Kind), slog.String("resource", f.key.ID), slog.Int64("epoch", f.epoch), f.config.Address)
	r.Add(f.Tokens.Secrets.HideArgs(args)...)
	_ = f.env.Log.Handler().Handle(f.ctx, r) // there is nowhere to report the error
}
