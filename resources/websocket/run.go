package websocket

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"
	"unique"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/footprint"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

// Run implements cluster.Runner: it keeps the websocket open until ctx ends. It returns a permanent error when
// the spec is wrong or the other side closed with a code that the spec calls fatal; every other trouble it
// reports and tries again.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	s := r.starters.Get().(*starter)
	s.ctx, s.claim = ctx, c
	s.aside.Call()
	u := s.started
	r.starters.Put(s)
	if u.err != nil {
		return cluster.Permanent(u.err)
	}
	defer u.end()
	for u.err == nil {
		u.wait()
		u.aside.Call()
	}
	return u.err
}

// run is where a resource is on its way from turn to connection to pause. The goroutine of Run only waits for what
// comes next; all work is done aside, and it takes no memory, so that its stack stays small.
type run struct {
	held  *heldSocket
	aside footprint.Aside // calls step
	err   error           // what has ended the wait; after a step, what ends the run

	// What is waited for; with none of the first two, the end of the pause.
	turn  *ticket
	open  *session
	pause time.Duration
}

// newRun returns a run that waits for its turn, or has an error.
func (r *Runner) newRun(ctx context.Context, c cluster.Claim) *run {
	u := &run{}
	u.aside.Set(u.step)
	if u.held, u.err = r.newHold(ctx, c); u.err == nil {
		u.lineUp()
	}
	return u
}

func (u *run) end() {
	u.held.end()
	u.held.notices.Close(u.err)
}

// wait waits for the turn, for the next byte, or for the end of the pause.
func (u *run) wait() {
	switch {
	case u.turn != nil:
		u.turn.wait()
	case u.open != nil:
		u.err = u.open.link.idle()
	default:
		u.err = resources.Wait(u.held.ctx, u.pause)
	}
}

// step does what has been waited for.
func (u *run) step() {
	switch {
	case u.turn != nil:
		u.connect()
	case u.open != nil:
		u.listen(u.open.woken(u.err))
	case u.err == nil:
		u.lineUp()
	}
}

func (u *run) lineUp() { u.turn = new(u.held.slots.lineUp(u.held.ctx)) }

func (u *run) connect() {
	h := u.held
	h.slots.begin(*u.turn)
	s, why := h.open()
	u.turn, u.open = nil, s
	if why != nil {
		h.strand(why)
		u.pause, u.err = h.judge(why)
		return
	}
	h.arrive(s)
	u.listen(nil)
}

// listen reads what has come, unless an error has ended the connection already.
func (u *run) listen(err error) {
	if err == nil {
		err = u.open.listen()
	}
	if u.err = nil; err != nil {
		u.pause, u.err = u.held.judge(u.open.over(err))
		u.open = nil
	}
}

// starter starts runs aside. It is used again: to take memory for each would grow a tenth of all stacks.
type starter struct {
	aside   footprint.Aside
	ctx     context.Context
	claim   cluster.Claim
	started *run
}

func (r *Runner) newStarter() any {
	s := &starter{}
	s.aside.Set(func() { s.started = r.newRun(s.ctx, s.claim) })
	return s
}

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

// item is a message that the sink is to have.
type item struct {
	data    []byte
	content string // its type; empty: what it looks like
	id      string // that the spec gives it; empty: the buffer does
}

// What the buffer asks of its owner: see sink.Owner.

// Size implements sink.Owner.
func (h *heldSocket) Size(i *item) int { return len(i.data) }

// Origin implements sink.Owner.
func (h *heldSocket) Origin() sink.Message {
	return sink.Message{Source: "drm/" + h.key().String(), Epoch: h.epoch, Node: h.node.Value()}
}

// Fill implements sink.Owner.
func (h *heldSocket) Fill(m *sink.Message, i *item) bool {
	m.ID, m.Type, m.Data, m.ContentType = i.id, "drm.websocket.message", i.data, i.content
	return true
}

// Missed implements sink.Owner.
func (h *heldSocket) Missed(g resources.Gap) bool {
	h.meter.Miss(Kind, g)
	return h.spec.EmitGaps
}

// Dropped implements sink.Owner.
func (h *heldSocket) Dropped(reason string, n int) { h.meter.Drop(Kind, reason, n) }

// Refused implements sink.Owner.
func (h *heldSocket) Refused(err *sink.RefusedError) {
	h.logAt(slog.LevelWarn, "messages refused by the sink", "err", err)
}

// Report implements sink.Owner.
func (h *heldSocket) Report(c cluster.Condition) {
	h.meter.Connection(Kind, h.shown, c.State)
	h.shown = c.State
	h.report(c)
}

// Sent implements sink.Owner.
func (h *heldSocket) Sent(seq uint64) {
	h.memory.sent(seq)
	h.acks.markDelivered(seq)
}

// Lost is called by the buffer with the numbers of items that the sink will never have.
func (h *heldSocket) Lost(first, last uint64) { h.acks.markLost(first, last) }
