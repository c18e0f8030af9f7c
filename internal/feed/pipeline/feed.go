package pipeline

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"
	"unique"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/feed/notice"
	"github.com/drm-cluster/drm/internal/feed/rates"
	"github.com/drm-cluster/drm/internal/feed/sample"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/state"
)

// Kind holds the dependencies that the feeds of one kind share on a node. It must not be copied after first use.
type Kind struct {
	Sinks   *sink.Set
	Book    *state.Book // nil: tokens are not stored
	Budgets *resources.Budgets
	Meter   resources.Meter
	Log     *slog.Logger
	Notices *notice.Notifier // nil: notify has no effect
	Sample  *sample.Run      // nil unless a spec is tried on a sample

	// Processor admits runs and reconnects, and Servers their attempts to connect.
	Processor limit.Processor
	Servers   limit.Servers

	gapLimiter atomic.Pointer[rate.Limiter] // see Feed.ReportGap
}

// DefaultBuffer returns the default of a spec's "buffer" field with the given on_full. Bytes are the usual limit. The
// number of messages limits only those below 128 bytes, whose bookkeeping takes more memory than their data.
func DefaultBuffer(onFull string) sink.BufferSpec {
	return sink.BufferSpec{MaxMessages: 32768, MaxBytes: 4 << 20, OnFull: onFull}
}

// Config describes the feed of one run.
type Config struct {
	Sink     sink.Spec
	Notify   notice.Spec
	EmitGaps bool
	// Buffer is nil if the source can wait. The kind then calls Flush after each batch, and nothing is sent once the
	// run has ended, because the next run reads it again.
	Buffer *sink.BufferSpec
	// Replays means that the source sends unsettled messages again, so that they are not lost when the run ends.
	Replays bool
	// Address is the attribute that names the source in the log.
	Address slog.Attr
	// Acks and OnSettled are told of the sink's progress. Both are optional. OnSettled must neither block nor call the
	// Feed.
	Acks      *Acks
	OnSettled func(position uint64)
}

// Item is a message on its way to the sink.
type Item struct {
	ID          string // empty: <epoch>-<position>
	Type        string
	Subject     string
	Data        []byte
	ContentType string // detected from Data if empty
	// Since is the earliest time at which the source may have sent the message, or zero if that is unknown. If the
	// message is lost, its gap begins then.
	Since time.Time
}

// Feed delivers the messages of one run to its sink, and reports the run's condition. Messages and gaps are numbered
// in the order in which they are queued, and a position is such a number. The methods that queue must not be called
// concurrently if positions are used. All others are safe for concurrent use.
type Feed struct {
	Tokens *tokens.Cache // shared by the source and the sink
	Gauge  Gauge         // of the feed's own connection, if it has one

	kind   *Kind
	ctx    context.Context // of the run
	config Config
	key    cluster.Key
	epoch  int64
	node   unique.Handle[string]
	buffer sink.Buffer[Item]
	status status

	queued, settled atomic.Uint64 // positions
	problems        problems      // see rules.go
	blockLoggedAt   *time.Time    // guarded by the buffer's mutex
}

// Open returns the Feed of a run with the context ctx. The caller must close it.
func (k *Kind) Open(ctx context.Context, c cluster.Claim, config Config) *Feed {
	if k.Sample != nil {
		config.Buffer = nil // Queue flushes, which keeps the report in order
	}
	f := &Feed{kind: k, ctx: ctx, config: config, key: c.Key, epoch: c.Epoch, node: unique.Make(c.Node), Tokens: tokens.NewCache(ctx, k.Book, c)}
	f.Gauge.meter, f.Gauge.kind = &k.Meter, c.Key.Kind
	f.status.publish, f.status.secrets = c.Report, f.Tokens.Secrets
	c.Report = f.status.setCondition
	f.status.notices = k.Notices.Watch(ctx, &c, config.Notify)
	f.status.report = c.Report
	f.Tokens.OnCheck = f.status.setRefreshError
	if config.Buffer == nil {
		c.Held = ctx
	}
	f.buffer.Open(k.Sinks, config.Sink, config.Buffer, c, (*owner)(f))
	f.buffer.Sink.UseTokens(f.Tokens)
	return f
}

// CloseBuffer flushes the queue for a limited time; see sink.Buffer.Close for completeUntil. Afterwards the kind may
// acknowledge the messages up to Settled, and store that position.
func (f *Feed) CloseBuffer(completeUntil *time.Time) { f.buffer.Close(completeUntil) }

// Close ends the feed, after CloseBuffer. It takes the result of the run, and returns it without secrets.
func (f *Feed) Close(result error) error {
	f.Gauge.Set("")
	f.Tokens.Close()
	result = f.Tokens.Secrets.HideResult(f.ctx, result)
	f.status.close(result)
	return result
}

// CountMessage counts a message from the source.
func (f *Feed) CountMessage() {
	f.kind.Meter.Receive(f.key.Kind)
	f.kind.Meter.Rates.Count(f.key, rates.Messages, 1)
}

// RecordMessage notes the time of a message, and copies it to clients that tail the resource.
func (f *Feed) RecordMessage(at time.Time, subject string, data []byte) {
	f.kind.Meter.Rates.Record(f.key, f.epoch, at, subject, data)
}

// Push queues an item. It may block, as buffer.on_full says. It returns sink.ErrFull if the item was dropped, which has
// been accounted for, and another error if the run has ended.
func (f *Feed) Push(i *Item) error {
	if run := f.kind.Sample; run != nil {
		run.AddItem(i.ID, i.Data)
	}
	f.queued.Add(1)
	return f.buffer.Push(f.ctx, *i)
}

// Drop accounts for a message that drm has decided not to deliver. reason is one of resources.DropReasons, cause names
// the remedy, and since is as in Item.
func (f *Feed) Drop(reason string, cause error, since time.Time) {
	f.CountLoss(reason, cause)
	f.QueueGap(resources.Gap{From: since, To: time.Now(), Reason: cause.Error()})
}

// CountLoss is Drop without the gap, for a loss that ends the connection, whose gap covers it.
func (f *Feed) CountLoss(reason string, cause error) {
	f.kind.Meter.Drop(f.key.Kind, reason, 1)
	f.recordLoss(1, cause)
}

// QueueGap queues a gap for the sink.
func (f *Feed) QueueGap(g resources.Gap) {
	f.queued.Add(1)
	f.buffer.Note(g)
}

// When a node opens thousands of connections, those not yet open have priority, because they are still missing
// messages. So only some of their gaps are reported immediately. The others go with the next message or after gapDelay.
const (
	immediateGapRate = 10 // per second
	gapDelay         = time.Second
)

// ReportGap ends the gap before a new connection at the current time, and queues it for the sink.
func (f *Feed) ReportGap(g resources.Gap) {
	if f.kind.gapLimiter.Load() == nil {
		f.kind.gapLimiter.CompareAndSwap(nil, rate.NewLimiter(immediateGapRate, immediateGapRate))
	}
	wait := gapDelay
	if f.kind.gapLimiter.Load().Allow() {
		wait = 0
	}
	g.To = time.Now()
	f.queued.Add(1)
	f.buffer.NoteWithin(g, wait)
}

// FindGapBefore returns the gap between the previous run and this one, or nil; see resources.GapBefore. After a crash
// the gap also covers the messages that the previous run may have had in its buffer. For a new resource, FindGapBefore
// asks etcd whether it was pruned and put back.
func (f *Feed) FindGapBefore(c cluster.Claim) *resources.Gap {
	g := resources.GapBefore(c)
	if g != nil {
		f.Tokens.Secrets.Exempt(g.Reason)
	}
	switch {
	case c.Change == cluster.ChangeNew && f.kind.Book != nil:
		if origin, err := control.ReadOrigin(f.ctx, f.kind.Book.Store(), f.key); err != nil {
			return &resources.Gap{Reason: "the resource may have been removed and put again; etcd could not be asked"}
		} else if origin.Pruned != 0 {
			return NewRemovalGap()
		}
	case c.Change == cluster.ChangeTakeover && !g.From.IsZero():
		g.From = g.From.Add(-f.buffer.MaxWait())
	}
	return g
}

// NewRemovalGap returns the gap before the first run of a resource that was removed and put again, as its stored state
// may show. The start is unknown, because the removed resource may not have been connected.
func NewRemovalGap() *resources.Gap {
	return &resources.Gap{Reason: "the resource was removed and put again"}
}

// OtherAccount is the reason of the gap for a position that a control.Stamp has disowned.
const OtherAccount = "the resource was removed and put again with another URL or other credentials, so its position was discarded"

// Flush delivers the queued messages of a source that can wait. Settled then equals Position, unless the sink has
// rejected the last messages. The source should then read on without storing its position, because only a later message
// can show whether they are bad or the sink is. The error is the cause of the run's end.
func (f *Feed) Flush() error { return f.buffer.Flush() }

// Linger waits up to sink.batch.linger after a batch of n messages, so that the next batch can accumulate at the source.
func (f *Feed) Linger(n int) { f.buffer.Sink.Linger(f.ctx, n, nil) }

// LastBlocked returns the last time that Push had to wait for room, or the zero time.
func (f *Feed) LastBlocked() time.Time { return f.buffer.Waited() }

// Position returns the position of the last queued message or gap.
func (f *Feed) Position() uint64 { return f.queued.Load() }

// Settled returns the position up to which everything is delivered, or is lost and covered by a gap that the sink has.
func (f *Feed) Settled() uint64 { return f.settled.Load() }

// IsSettled reports whether the source may forget everything up to a position.
func (f *Feed) IsSettled(position uint64) bool { return position <= f.Settled() }

// Log logs a message with the resource's attributes, and hides secrets in errors. A logger for each resource would cost
// several hundred bytes.
func (f *Feed) Log(level slog.Level, message string, args ...any) {
	if !f.kind.Log.Enabled(f.ctx, level) {
		return
	}
	r := slog.NewRecord(time.Now(), level, message, 0) // Logger.Log would walk the stack only to find this line
	r.AddAttrs(slog.String("kind", f.key.Kind), slog.String("resource", f.key.ID), slog.Int64("epoch", f.epoch), f.config.Address)
	r.Add(f.Tokens.Secrets.HideArgs(args)...)
	_ = f.kind.Log.Handler().Handle(f.ctx, r) // there is nowhere to report the error
}
