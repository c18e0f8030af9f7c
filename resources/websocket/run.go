package websocket

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"
	"unique"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/feed/notice"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

// Run implements cluster.Runner. It keeps the WebSocket connected until ctx ends. It returns a permanent error if the
// spec is invalid, or if the server sends a close code or message that the spec marks as fatal. All other errors are
// reported and retried.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	s := r.starters.Get().(*starter)
	s.ctx, s.claim = ctx, c
	s.stackCall.Call()
	u := s.started
	r.starters.Put(s)
	if u.err != nil {
		return cluster.Permanent(u.err)
	}
	defer u.shutdown()
	for u.err == nil {
		u.wait()
		u.stackCall.Call()
	}
	return u.err
}

// run is the state machine of one resource: it waits for a dial slot, is connected, or backs off. The goroutine of Run
// only waits for the next event. All work happens on another stack through footprint.StackCall, and waiting does not
// allocate, so the goroutine's stack stays small.
type run struct {
	socket    *socket
	stackCall footprint.StackCall // calls step
	err       error               // after wait, the error that ended it; after step, the error that ends the run

	// The current wait: for a dial slot, for the session's next byte or, if both are nil, for the retry delay.
	ticket  *slotTicket
	session *session
	delay   time.Duration
}

// newRun returns a run that is queued for a dial slot, or one whose err is set if the spec is invalid.
func (r *Runner) newRun(ctx context.Context, c cluster.Claim) *run {
	u := &run{}
	u.stackCall.Set(u.step)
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

// wait blocks until a dial slot is granted, the next byte arrives, or the retry delay has passed.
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

// step handles the event that ended wait, and sets up the next wait.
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

// connect makes one connection attempt. It then reads the first messages, or schedules a retry.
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

// listen reads the available messages unless err is already set. After any error it ends the session and schedules a
// retry.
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

// starter calls newRun on another stack. Starters are pooled, because allocating one for each run would grow a tenth of
// all stacks.
type starter struct {
	stackCall footprint.StackCall
	ctx       context.Context
	claim     cluster.Claim
	started   *run
}

func (r *Runner) newStarter() any {
	s := &starter{}
	s.stackCall.Set(func() { s.started = r.newRun(s.ctx, s.claim) })
	return s
}

// socket is the state of one resource during one run, across all its connections. There may be tens of thousands, so
// rarely used state is behind pointers, here and in session.
type socket struct {
	*Runner
	ctx           context.Context
	url           string
	spec          *spec // without the url; may be shared with other resources
	id            string
	epoch         int64
	node          unique.Handle[string]
	report        func(cluster.Condition)
	seq           uint64 // sequence number of the last message or gap; mirrors the buffer's
	buffer        sink.Buffer[item]
	backoff       *resources.Pauses // nil until it is first needed
	httpClients   *httpClients      // nil if the spec has neither auth nor HTTP requests
	resume        *resumeState      // nil without resume
	notices       *notice.Watcher   // nil without notify
	limiter       *sendLimiter      // nil without send_rate
	acks          *ackQueue         // nil if no reply waits for the sink
	gap           *resources.Gap    // the open gap, not yet reported to the sink, or nil
	wasConnected  bool              // the connection was up when the run ended
	noCompression bool              // do not offer compression, because the server mishandled it
	meteredState  string            // state in the metrics; guarded by the buffer's mutex

	live       atomic.Pointer[session] // the established session, used by Send
	oldSession *session                // stays open until its replacement is connected; usually nil
}

func (sock *socket) key() cluster.Key { return cluster.Key{Kind: Kind, ID: sock.id} }

// logAt logs a message with the resource's attributes. A logger for each resource would cost several hundred bytes.
func (sock *socket) logAt(level slog.Level, message string, args ...any) {
	if !sock.log.Enabled(sock.ctx, level) {
		return
	}
	r := slog.NewRecord(time.Now(), level, message, 0) // Logger.Log would walk the stack only to find this line
	r.Add("", sock)
	r.Add(args...)
	_ = sock.log.Handler().Handle(sock.ctx, r) // there is nowhere to report the error
}

// LogValue implements slog.LogValuer, so that the URL is redacted only for lines that are written.
func (sock *socket) LogValue() slog.Value {
	return slog.GroupValue(slog.String("kind", Kind), slog.String("resource", sock.id), slog.Int64("epoch", sock.epoch),
		slog.String("url", resources.RedactURL(sock.baseURL())))
}

// scheduleRetry logs and reports a failure and returns the delay before the next attempt. It returns an error instead
// if the run has ended or the failure is fatal.
func (sock *socket) scheduleRetry(cause *failure) (time.Duration, error) {
	sock.wasConnected = cause.uptime > 0
	if err := resources.Cause(sock.ctx); err != nil {
		return 0, err
	}
	if cause.policy == retryNever {
		sock.discardTokens(tokenRejected) // so that a restart does not present them again
		return 0, cluster.Permanent(cause)
	}
	sock.discardTokens(cause.token)
	sock.wasConnected = false
	if sock.backoff == nil {
		sock.backoff = new(sock.spec.Reconnect.Pauses(0))
	}
	delay := cause.retryDelay(sock.backoff)
	if cause.policy == retryNow {
		sock.logAt(slog.LevelInfo, "connection renewed", "after", cause.uptime.Round(time.Second))
		return delay, nil
	}
	sock.logAt(slog.LevelWarn, "connection lost", "state", cause.state, "retry_in", delay.Round(time.Millisecond), "err", cause)
	sock.buffer.Show(cluster.Condition{State: cause.state, Err: cause, Attempts: sock.backoff.Failures, NextTry: time.Now().Add(delay)})
	return delay, nil
}

// shutdown closes the sessions, flushes the buffer, the acknowledgements and the resume state, and removes the resource
// from the metrics.
func (sock *socket) shutdown() {
	if sock.oldSession != nil {
		sock.oldSession.close()
	}
	if s := sock.live.Load(); s != nil && s.transport.inGrace() {
		defer s.close()
	} else if s != nil { // the run has panicked, or the claim was lost during the grace period
		s.close()
	}
	sock.unregister(sock)
	completeUntil := time.Time{} // never connected
	if sock.gap != nil {
		completeUntil = sock.gap.From
	}
	deadline := time.Now().Add(ackGrace)
	sock.buffer.Close(&completeUntil)
	sock.acks.drain(deadline)
	sock.resume.close(sock.wasConnected)
	sock.meter.Connection(Kind, sock.meteredState, "")
}

// newSocket parses the claim's spec, opens the buffer and sink, and registers the socket for Send.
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
	h.resume = newResumeState(spec.Resume, r.book, c, func(msg string, err error) { h.logAt(slog.LevelWarn, msg, "err", err) })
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
		h.resume.aliveAt = h.gap.From // the previous run was connected until then
	}
	r.register(h)
	return h, nil
}

// item is a message in the sink's buffer.
type item struct {
	data        []byte
	contentType string // detected from data if empty
	id          string // from the spec's id expression; if empty, the buffer assigns one
}

// Size implements sink.Owner.
func (sock *socket) Size(i *item) int { return len(i.data) }

// Origin implements sink.Owner.
func (sock *socket) Origin() sink.Message {
	return sink.Message{Source: "drm/" + sock.key().String(), Epoch: sock.epoch, Node: sock.node.Value()}
}

// Fill implements sink.Owner.
func (sock *socket) Fill(m *sink.Message, i *item) bool {
	m.ID, m.Type, m.Data, m.ContentType = i.id, "drm.websocket.message", i.data, i.contentType
	return true
}

// Missed implements sink.Owner.
func (sock *socket) Missed(g resources.Gap) bool {
	sock.meter.Miss(Kind, g)
	return sock.spec.EmitGaps
}

// Dropped implements sink.Owner.
func (sock *socket) Dropped(reason string, n int) { sock.meter.Drop(Kind, reason, n) }

// Refused implements sink.Owner.
func (sock *socket) Refused(err *sink.RefusedError) {
	sock.logAt(slog.LevelWarn, "messages refused by the sink", "err", err)
}

// Report implements sink.Owner.
func (sock *socket) Report(c cluster.Condition) {
	sock.meter.Connection(Kind, sock.meteredState, c.State)
	sock.meteredState = c.State
	sock.report(c)
}

// Sent implements sink.Owner.
func (sock *socket) Sent(seq uint64) {
	sock.resume.markDelivered(seq)
	sock.acks.markDelivered(seq)
}

// Lost is called by the buffer with the sequence numbers of items that will never reach the sink.
func (sock *socket) Lost(first, last uint64) { sock.acks.markLost(first, last) }
