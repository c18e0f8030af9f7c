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
	defer u.shutdown()
	for u.err == nil {
		u.wait()
		u.aside.Call()
	}
	return u.err
}

// run is where a resource is on its way from turn to connection to pause. The goroutine of Run only waits for what
// comes next; all work is done aside, and it takes no memory, so that its stack stays small.
type run struct {
	socket *socket
	aside  footprint.Aside // calls step
	err    error           // what has ended the wait; after a step, what ends the run

	// What is waited for; with none of the first two, the end of the pause.
	ticket  *slotTicket
	session *session
	delay   time.Duration
}

// newRun returns a run that waits for its turn, or has an error.
func (r *Runner) newRun(ctx context.Context, c cluster.Claim) *run {
	u := &run{}
	u.aside.Set(u.step)
	u.socket, u.err = r.newSocket(ctx, c)
	if u.err == nil {
		u.enqueue()
	}
	return u
}

func (r *run) shutdown() {
	r.socket.shutdown()
	r.socket.notices.Close(r.err)
}

// wait waits for the turn, for the next byte, or for the end of the pause.
func (r *run) wait() {
	switch {
	case r.ticket != nil:
		r.ticket.wait()
	case r.session != nil:
		r.err = r.session.transport.awaitByte()
	default:
		r.err = resources.Wait(r.socket.ctx, r.delay)
	}
}

// step does what has been waited for.
func (r *run) step() {
	switch {
	case r.ticket != nil:
		r.connect()
	case r.session != nil:
		r.listen(r.session.wakeError(r.err))
	case r.err == nil:
		r.enqueue()
	}
}

func (r *run) enqueue() { r.ticket = new(r.socket.slots.enqueueNew(r.socket.ctx)) }

func (r *run) connect() {
	h := r.socket
	h.slots.admitNew(*r.ticket)
	s, cause := h.openSession()
	r.ticket, r.session = nil, s
	if cause != nil {
		h.closeOldConn(cause)
		r.delay, r.err = h.scheduleRetry(cause)
		return
	}
	h.finishReplacement(s)
	r.listen(nil)
}

// listen reads what has come, unless an error has ended the connection already.
func (r *run) listen(err error) {
	if err == nil {
		err = r.session.readAvailable()
	}
	r.err = nil
	if err != nil {
		r.delay, r.err = r.socket.scheduleRetry(r.session.finish(err))
		r.session = nil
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

// socket is one resource for one run. There may be tens of thousands: what few of them need lies behind
// pointers, here and in a session.
type socket struct {
	*Runner
	ctx           context.Context
	url           string
	spec          *spec // all else that it says, which others may share
	id            string
	epoch         int64
	node          unique.Handle[string]
	report        func(cluster.Condition)
	seq           uint64 // of the last message, or gap: the buffer comes to the same
	buffer        sink.Buffer[item]
	backoff       *resources.Pauses // nil: no connection has ended yet
	httpClients   *httpClients      // nil: nobody is called before a connection
	resume        *resumeState      // nil: nothing is resumed
	notices       *notice.Watcher   // nil: the spec has no notify
	limiter       *sendLimiter      // nil: messages are sent at once
	acks          *ackQueue         // nil: no reply waits for the sink
	gap           *resources.Gap    // that the sink has not been told of; nil: none
	wasConnected  bool              // it was, until the run ended
	noCompression bool              // without compression, which the server has got wrong
	meteredState  string            // the state in the figures; owned by the buffer

	live       atomic.Pointer[session] // that messages can be sent on
	oldSession *session                // open until the next one is; nil: there is none
}

func (h *socket) key() cluster.Key { return cluster.Key{Kind: Kind, ID: h.id} }

// logAt logs a line that names the resource. A logger of its own would cost each resource some hundred bytes.
func (h *socket) logAt(level slog.Level, message string, args ...any) {
	if !h.log.Enabled(h.ctx, level) {
		return
	}
	r := slog.NewRecord(time.Now(), level, message, 0) // Logger.Log would walk the stack only to find this line
	r.Add("", h)
	r.Add(args...)
	_ = h.log.Handler().Handle(h.ctx, r) // there is nowhere else to say it
}

// LogValue implements slog.LogValuer, so that no url is redacted for a line that is left out.
func (h *socket) LogValue() slog.Value {
	return slog.GroupValue(slog.String("kind", Kind), slog.String("resource", h.id), slog.Int64("epoch", h.epoch),
		slog.String("url", resources.RedactURL(h.baseURL())))
}

// scheduleRetry reports why there is no connection and returns how long to wait before the next attempt, or an error if there
// is to be none.
func (h *socket) scheduleRetry(cause *failure) (time.Duration, error) {
	h.wasConnected = cause.uptime > 0
	if err := resources.Cause(h.ctx); err != nil {
		return 0, err
	}
	if cause.policy == retryNever {
		h.discardTokens(tokenRejected) // so that a restart does not present them again
		return 0, cluster.Permanent(cause)
	}
	h.discardTokens(cause.token)
	h.wasConnected = false
	if h.backoff == nil {
		h.backoff = new(h.spec.Reconnect.Pauses(0))
	}
	delay := cause.retryDelay(h.backoff)
	if cause.policy == retryNow {
		h.logAt(slog.LevelInfo, "connection renewed", "after", cause.uptime.Round(time.Second))
		return delay, nil
	}
	h.logAt(slog.LevelWarn, "connection lost", "state", cause.state, "retry_in", delay.Round(time.Millisecond), "err", cause)
	h.buffer.Show(cluster.Condition{State: cause.state, Err: cause, Attempts: h.backoff.Failures, NextTry: time.Now().Add(delay)})
	return delay, nil
}

// shutdown waits for everything that was started and takes the resource out of the metrics.
func (h *socket) shutdown() {
	if h.oldSession != nil {
		h.oldSession.close()
	}
	if s := h.live.Load(); s != nil && s.transport.inGrace() {
		defer s.close()
	} else if s != nil { // it has panicked, or the claim was lost during the grace
		s.close()
	}
	h.unregister(h)
	completeUntil := time.Time{} // it never was connected
	if h.gap != nil {
		completeUntil = h.gap.From
	}
	deadline := time.Now().Add(ackGrace)
	h.buffer.Close(&completeUntil)
	h.acks.drain(deadline)
	h.resume.close(h.wasConnected)
	h.meter.Connection(Kind, h.meteredState, "")
}

func (r *Runner) newSocket(ctx context.Context, c cluster.Claim) (*socket, error) {
	url, spec, err := r.specs.parse(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, err
	}
	cache := tokens.NewCache(ctx, r.book, c)
	notices := r.notifier.Watch(ctx, &c, spec.Notify)
	h := &socket{
		Runner: r,
		ctx:    ctx,
		url:    url,
		spec:   spec,
		id:     c.Key.ID,
		epoch:  c.Epoch,
		node:   unique.Make(c.Node),
		report: c.Report,

		httpClients: r.newHTTPClients(spec, url, cache),
		notices:     notices,
		gap:         resources.GapBefore(c),
	}
	h.resume = newResumeState(spec.Resume, r.book, c, func(what string, err error) { h.logAt(slog.LevelWarn, what, "err", err) })
	if h.resume != nil {
		h.url, h.resume.url, _ = spec.compileURL(url, spec.Secrets) // validated with the spec
	}
	if spec.SendRate != (resources.Rate{}) {
		h.limiter = &sendLimiter{Limiter: rate.NewLimiter(rate.Limit(spec.SendRate.PerSecond()), 1)}
	}
	h.acks = newAckQueue(c.Held, spec.Reply, h.limiter)
	if c.Past != nil {
		h.backoff = new(spec.Reconnect.Pauses(c.Past.Attempts))
	}
	h.buffer.Open(r.sinks, spec.Sink, &spec.Buffer, c, h)
	h.buffer.Sink.UseTokens(cache)
	if h.resume != nil && h.gap != nil {
		h.resume.aliveAt = h.gap.From // the run before was connected until then
	}
	r.register(h)
	return h, nil
}

// item is a message that the sink is to have.
type item struct {
	data        []byte
	contentType string // its type; empty: what it looks like
	id          string // that the spec gives it; empty: the buffer does
}

// What the buffer asks of its owner: see sink.Owner.

// Size implements sink.Owner.
func (h *socket) Size(i *item) int { return len(i.data) }

// Origin implements sink.Owner.
func (h *socket) Origin() sink.Message {
	return sink.Message{Source: "drm/" + h.key().String(), Epoch: h.epoch, Node: h.node.Value()}
}

// Fill implements sink.Owner.
func (h *socket) Fill(m *sink.Message, i *item) bool {
	m.ID, m.Type, m.Data, m.ContentType = i.id, "drm.websocket.message", i.data, i.contentType
	return true
}

// Missed implements sink.Owner.
func (h *socket) Missed(g resources.Gap) bool {
	h.meter.Miss(Kind, g)
	return h.spec.EmitGaps
}

// Dropped implements sink.Owner.
func (h *socket) Dropped(reason string, n int) { h.meter.Drop(Kind, reason, n) }

// Refused implements sink.Owner.
func (h *socket) Refused(err *sink.RefusedError) {
	h.logAt(slog.LevelWarn, "messages refused by the sink", "err", err)
}

// Report implements sink.Owner.
func (h *socket) Report(c cluster.Condition) {
	h.meter.Connection(Kind, h.meteredState, c.State)
	h.meteredState = c.State
	h.report(c)
}

// Sent implements sink.Owner.
func (h *socket) Sent(seq uint64) {
	h.resume.markDelivered(seq)
	h.acks.markDelivered(seq)
}

// Lost is called by the buffer with the numbers of items that the sink will never have.
func (h *socket) Lost(first, last uint64) { h.acks.markLost(first, last) }
