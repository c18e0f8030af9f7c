// Package websocket is the kind of resource that keeps a websocket open to somebody else's server and hands what it
// receives to a sink.
//
//	turn ──▶ dial ──▶ handshake ──▶ subscribe ──▶ read … ──▶ closed, silent, too big … ──▶ wait (jitter) ──▶ turn
//	          │ refused              or resume     │ message                                   ▲
//	          └────────────────────────────────────┼───────────────────────────────────────────┘
//	                                               ▼
//	                                 reply, control, buffer ──▶ sink
//
// It reports the states that package resources names: waiting, connecting, connected, sink_blocked, backing_off,
// silent and auth_failed.
//
// What is promised:
//
//   - The epoch goes along with every handshake, as header drm-fence, and with every message to the sink.
//   - When the context of a run ends, its connection is closed within 50 ms: with a close frame, or, when the resource
//     may be another's by now, without a byte. Run returns when the sink has taken what waits in the buffer, or half a
//     second later.
//   - Not a byte is sent to the server once the context's Err is not nil, nor to the sink once that of Claim.Held is
//     not: it is asked before each write, not only waited for. A context whose Err looks at the clock thereby fences a
//     process that was paused.
//   - A message is acknowledged only when the sink has all its items, and only on the connection that it came on. To
//     that end a spec with acknowledgements is an exception to the last two points: after a planned stop its connection
//     stays writable, under Claim.Held, until the buffer is closed.
//   - The other side's silence is noticed: within ping.interval + ping.timeout of the last byte, and idle_timeout
//     after the last message.
//   - While messages of ours wait for send_rate the connection is read, and pings are answered. Only a full buffer
//     stops that, with on_full "block".
//   - Memory is bounded: by max_message_size or max_decompressed_size for a message, by buffer for those that wait. An
//     idle resource costs one goroutine with the smallest of stacks, a read buffer of 128 bytes and a timer; write
//     buffers are shared, and so is the memory into which more is read at once while more comes.
//   - Delivery is at most once between server and buffer and at least once between buffer and sink. What the sink has
//     not taken when Run returns is dropped and counted, and the gap that the next run tells begins before it.
//   - With resume, another node goes on where this one ended: what it needs for that is kept in the store, under the
//     epoch, as of the last message that the sink has. Where nothing is resumed, the sink is told from when to when
//     something may have been missed.
package websocket

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"unique"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/state"
)

// Kind is what resources of this package are called in keys.
const Kind = "websocket"

// Options say what the websockets of a node share. Sinks is required, and so is Book if there are specs with resume.
type Options struct {
	Sinks   *sink.Set
	Book    *state.Book
	Clients *post.Clients      // nil: own ones, under Guard
	Guard   *resources.Guard   // nil: the strictest
	Budgets *resources.Budgets // nil: those of a node that is alone
	Meter   resources.Meter
	Log     *slog.Logger // nil: none

	Notices *notice.Notifier // nil: notify has no effect
}

// Runner holds websockets. It implements cluster.Runner.
type Runner struct {
	sinks   *sink.Set
	book    *state.Book
	clients *post.Clients
	guard   *resources.Guard
	budgets *resources.Budgets
	meter   resources.Meter
	log     *slog.Logger

	specs        alikeSpecs
	notifier     *notice.Notifier
	slots        *dialSlots
	gapsTold     *rate.Limiter // at once
	starters     sync.Pool     // of *starter
	writeBuffers sync.Pool     // of the library's making, shared by all connections

	mu   sync.Mutex
	held map[string]*heldSocket // by id
}

// New returns a Runner.
func New(o Options) *Runner {
	if o.Guard == nil {
		o.Guard = &resources.Guard{}
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Budgets == nil {
		o.Budgets = resources.NewBudgets(func() int { return 1 }, o.Meter)
	}
	if o.Clients == nil {
		o.Clients = post.NewClients(o.Guard)
	}
	r := &Runner{
		sinks: o.Sinks, book: o.Book, clients: o.Clients, guard: o.Guard, budgets: o.Budgets, meter: o.Meter, log: o.Log,
		notifier: o.Notices,
		slots:    newDialSlots(), gapsTold: rate.NewLimiter(gapsAtOnce, gapsAtOnce), held: map[string]*heldSocket{},
	}
	r.starters.New = r.newStarter
	return r
}

// Check implements cluster.Runner: it says what is wrong with a spec, without looking at files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, _, err := r.specs.read(raw)
	return err
}

// Opens implements cluster.Opener: a run is open once it is connected.
func (r *Runner) Opens(state string) bool { return resources.IsOpen(state) }

// heldSocket is one resource for one run. There may be tens of thousands: what few of them need lies behind
// pointers, here and in a session.
type heldSocket struct {
	*Runner
	ctx       context.Context
	url       string
	spec      *spec // all else that it says, which others may share
	id        string
	epoch     int64
	node      unique.Handle[string]
	report    func(cluster.Condition)
	seq       uint64 // of the last message, or gap: the buffer comes to the same
	buffer    sink.Buffer[item]
	pauses    *resources.Pauses // nil: no connection has ended yet
	callers   *callers          // nil: nobody is called before a connection
	memory    *memory           // nil: nothing is resumed
	notices   *notice.Watcher   // nil: the spec has no notify
	pace      *sendPace         // nil: messages are sent at once
	acks      *ackQueue         // nil: no reply waits for the sink
	gap       *resources.Gap    // that the sink has not been told of; nil: none
	connected bool              // it was, until the run ended
	plain     bool              // without compression, which the server has got wrong
	shown     string            // the state in the figures; owned by the buffer

	live    atomic.Pointer[session] // that messages can be sent on
	leaving *session                // open until the next one is; nil: there is none
}

func (h *heldSocket) key() cluster.Key { return cluster.Key{Kind: Kind, ID: h.id} }

func (r *Runner) newHold(ctx context.Context, c cluster.Claim) (*heldSocket, error) {
	url, spec, err := r.specs.read(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, err
	}
	cache := tokens.NewCache(ctx, r.book, c)
	notices := r.notifier.Watch(ctx, &c, spec.Notify)
	h := &heldSocket{
		Runner: r,
		ctx:    ctx,
		url:    url,
		spec:   spec,
		id:     c.Key.ID,
		epoch:  c.Epoch,
		node:   unique.Make(c.Node),
		report: c.Report,

		callers: r.newCallers(spec, url, cache),
		notices: notices,
		gap:     resources.GapBefore(c),
	}
	h.memory = newMemory(spec.Resume, r.book, c, func(what string, err error) { h.logAt(slog.LevelWarn, what, "err", err) })
	if h.memory != nil {
		h.url, h.memory.url, _ = spec.compileURL(url, spec.Secrets) // validated with the spec
	}
	if spec.SendRate != (resources.Rate{}) {
		h.pace = &sendPace{Limiter: rate.NewLimiter(rate.Limit(spec.SendRate.PerSecond()), 1)}
	}
	h.acks = newAckQueue(c.Held, spec.Reply, h.pace)
	if c.Past != nil {
		h.pauses = new(spec.Reconnect.Pauses(c.Past.Attempts))
	}
	h.buffer.Open(r.sinks, spec.Sink, &spec.Buffer, c, h)
	h.buffer.Sink.UseTokens(cache)
	if h.memory != nil && h.gap != nil {
		h.memory.alive = h.gap.From // the run before was connected until then
	}
	r.enter(h)
	return h, nil
}

// logAt logs a line that names the resource. A logger of its own would cost each resource some hundred bytes.
func (h *heldSocket) logAt(level slog.Level, message string, args ...any) {
	if !h.log.Enabled(h.ctx, level) {
		return
	}
	r := slog.NewRecord(time.Now(), level, message, 0) // Logger.Log would walk the stack only to find this line
	r.Add("", h)
	r.Add(args...)
	_ = h.log.Handler().Handle(h.ctx, r) // there is nowhere else to say it
}

// LogValue implements slog.LogValuer, so that no url is redacted for a line that is left out.
func (h *heldSocket) LogValue() slog.Value {
	return slog.GroupValue(slog.String("kind", Kind), slog.String("resource", h.id), slog.Int64("epoch", h.epoch),
		slog.String("url", resources.RedactURL(h.home())))
}

// judge reports why there is no connection and returns how long to wait before the next attempt, or an error if there
// is to be none.
func (h *heldSocket) judge(why *ended) (time.Duration, error) {
	h.connected = why.worked > 0
	if err := resources.Cause(h.ctx); err != nil {
		return 0, err
	}
	if why.pace == paceNever {
		h.discardTokens(tokenRejected) // so that a restart does not present them again
		return 0, cluster.Permanent(why)
	}
	h.discardTokens(why.token)
	h.connected = false
	if h.pauses == nil {
		h.pauses = new(h.spec.Reconnect.Pauses(0))
	}
	delay := why.delay(h.pauses)
	if why.pace == paceNow {
		h.logAt(slog.LevelInfo, "connection renewed", "after", why.worked.Round(time.Second))
		return delay, nil
	}
	h.logAt(slog.LevelWarn, "connection lost", "state", why.state, "retry_in", delay.Round(time.Millisecond), "err", why)
	h.buffer.Show(cluster.Condition{State: why.state, Err: why, Attempts: h.pauses.Failures, NextTry: time.Now().Add(delay)})
	return delay, nil
}

// end waits for everything that was started and takes the resource out of the metrics.
func (h *heldSocket) end() {
	if h.leaving != nil {
		h.leaving.close()
	}
	if s := h.live.Load(); s != nil && s.link.inGrace() {
		defer s.close()
	} else if s != nil { // it has panicked, or the claim was lost during the grace
		s.close()
	}
	h.leave(h)
	heard := time.Time{} // it never was connected
	if h.gap != nil {
		heard = h.gap.From
	}
	deadline := time.Now().Add(ackGrace)
	h.buffer.Close(&heard)
	h.acks.drain(deadline)
	h.memory.close(h.connected)
	h.meter.Connection(Kind, h.shown, "")
}
