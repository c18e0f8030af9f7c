package websocket

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// Run implements cluster.Runner. It keeps the WebSocket connected until ctx ends. It returns a permanent error if the
// spec is invalid, or if the server sends a close code or message that the spec marks as fatal. All other errors are
// reported and retried.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) (err error) {
	if err := limit.FindProcessor(ctx).Admit(ctx); err != nil {
		return err
	}
	var sock *socket
	footprint.RunOnTemporaryStack(func() { sock, err = r.newSocket(ctx, c) })
	if err != nil {
		return cluster.Permanent(err)
	}
	defer func() { err = sock.feed.Close(err) }()
	defer sock.shutdown()
	return sock.connector.Run(ctx, sock.runConnection)
}

// socket is the state of one resource during one run, across all its connections. There may be tens of thousands, so
// rarely used state is behind pointers, here and in session.
type socket struct {
	*Runner
	ctx       context.Context
	held      context.Context // Claim.Held, which permits writes during a planned stop
	url       placeholder.URL[sendEnv]
	spec      *spec // without the url; may be shared with other resources
	key       cluster.Key
	epoch     int64
	feed      *pipeline.Feed
	connector pipeline.Connector

	httpClients   *httpClients   // nil if the spec has neither auth nor HTTP requests
	resume        *resumeState   // nil without resume
	limiter       *sendLimiter   // nil without send_rate
	acks          *pipeline.Acks // nil if no reply waits for the sink
	noCompression bool           // do not offer compression, because the server mishandled it

	gapIsCertain  bool // no resume can close gap any more
	mustSubscribe bool // a resubscribe rule has matched, so subscribe is to follow resume.send

	stepMu sync.Mutex // see session.step
	gap    *sink.Gap  // the gap that has not ended yet, or nil; see gap.go for when the sink gets it

	editGap *sink.Gap // the gap after an edit of the credentials, which ends even while the resume is unconfirmed

	live       atomic.Pointer[session] // the established session, used by Send
	oldSession *session                // stays open until its replacement is connected; usually nil
}

// newSocket parses the claim's spec, opens the feed, and registers the socket for Send.
func (r *Runner) newSocket(ctx context.Context, c cluster.Claim) (sock *socket, err error) {
	limit.FindProcessor(ctx).Run(ctx, func() { sock, err = r.buildSocket(ctx, c) })
	if err != nil {
		return nil, err
	}
	sock.gap = sock.feed.FindGapBefore(c)
	if sock.resume != nil {
		// LastRun may be an estimate. That is enough to age the captured values, and never counts as proof of a resume.
		sock.resume.aliveAt = c.LastRun
	}
	r.register(sock)
	return sock, nil
}

// buildSocket parses the spec and opens the feed. It runs in a slot of the CPU, so it must not wait for I/O.
func (r *Runner) buildSocket(ctx context.Context, c cluster.Claim) (*socket, error) {
	url, spec, err := r.specs.parse(c.Spec)
	if err != nil && !cluster.IsTolerated(err) {
		return nil, err
	}
	sock := &socket{Runner: r, ctx: ctx, held: c.Held, spec: spec, key: c.Key, epoch: c.Epoch}
	if spec.SendRate != (specs.Rate{}) {
		sock.limiter = &sendLimiter{Limiter: rate.NewLimiter(rate.Limit(spec.SendRate.PerSecond()), 1)}
	}
	sock.acks = spec.newAcks(sock.limiter)
	config := pipeline.Config{
		Sink: spec.Sink, Notify: spec.Notify, EmitGaps: spec.EmitGaps, Rules: spec.relinks, Buffer: &spec.Buffer, Acks: sock.acks,
		Replays: spec.Resume != nil || sock.acks != nil, Address: slog.Any("url", sock),
	}
	sock.resume = newResumeState(spec.Resume, r.env.Batcher, c, func(msg string, err error) { sock.feed.Log(slog.LevelWarn, msg, "err", err) })
	_ = sock.url.Parse(url) // validated with the spec
	if sock.resume != nil {
		sock.resume.inHandshake = usesResume(sock.url.Template) || spec.Headers.Uses("resume") ||
			slices.ContainsFunc(spec.Subprotocols, func(p subprotocol) bool { return usesResume(p.Template) })
		config.OnSettled, config.FindPlace = sock.resume.markSettled, sock.resume.findCheckpoint
		config.IsReplaySure = func() bool { return sock.acks != nil || sock.resume.canReplay(spec) }
	}
	if spec.hasSnapshot() {
		config.OnOvertaken = sock.renewSnapshot
	}
	sock.feed = pipeline.Open(ctx, r.env, c, config)
	sock.connector = sock.feed.NewConnector(&r.servers, &spec.Reconnect, c.Past)
	sock.httpClients = r.newHTTPClients(spec, sock.url, sock.feed.Tokens)
	return sock, nil
}

// LogValue implements slog.LogValuer, so that the URL is redacted only for lines that are written.
func (sock *socket) LogValue() slog.Value {
	return slog.StringValue(httpx.RedactURL(sock.baseURL()))
}

// runConnection makes a connection attempt and its fallbacks, and reads the connection until it ends. Connecting needs a
// much larger stack than reading, so it happens on a temporary goroutine.
func (sock *socket) runConnection() *pipeline.Failure {
	var s *session
	var cause *failure
	for cause == nil || sock.fallBack(s, cause) {
		footprint.RunOnTemporaryStack(func() {
			if s, cause = sock.openSession(); cause != nil {
				sock.closeOldConn(cause)
			} else if err := cmp.Or(s.runDueTasks(), sock.finishReplacement(s)); err != nil {
				cause = s.finish(err)
			}
		})
		if cause == nil {
			err := s.readMessages()
			limit.FindProcessor(sock.ctx).Continue(sock.ctx)
			cause = s.finish(err)
		}
		if fence.Cause(sock.ctx) != nil {
			return &cause.Failure
		}
	}
	if cause.Retry == pipeline.RetryNever {
		cause.token = tokenRejected // so that a restart does not present the tokens again
	}
	sock.discardTokens(cause.token)
	return &cause.Failure
}

// openSession loads the resume state, waits for its turn, and returns an established session. With a failure, it
// returns the closed session if a connection was opened.
func (sock *socket) openSession() (*session, *failure) {
	if err := sock.loadSession(); err != nil {
		return nil, newFailure(pipeline.RetryBackoff, "connect: %w", err)
	}
	attempt := sock.describeAttempt()
	release, refused := sock.connector.Admit(sock.ctx, attempt)
	if refused != nil {
		return nil, &failure{Failure: *refused}
	}
	footprint.GrowStackForRequest()  // not earlier, because thousands of attempts may wait above
	sock.httpClients.takeTokensEnd() // forgets when the tokens of earlier connections expire
	conn, transport, cause := sock.dial()
	if cause != nil {
		release()
		sock.connector.CountAttempt(attempt.Server, &cause.Failure)
		return nil, cause
	}
	sock.connector.CountAttempt(attempt.Server, nil)
	s := sock.newSession(conn, transport)
	s.releaseLimit = release
	sock.feed.WatchSocket(transport.Conn)
	if err := s.establish(); err != nil {
		cause := s.classifyError(err)
		s.close()
		return s, cause
	}
	sock.live.Store(s) // first, so that a client that sees "connected" can send
	sock.connector.ShowConnected("resumed", s.resumed)
	s.startAlarms()
	return s, nil
}

// describeAttempt returns the limits of the next attempt to connect.
func (sock *socket) describeAttempt() pipeline.Attempt {
	a := pipeline.Attempt{
		Server: httpx.HostOf(sock.baseURL()), Limit: sock.spec.ConnectLimit,
		Timeout: time.Duration(sock.spec.HandshakeTimeout),
	}
	for _, step := range sock.spec.Handshake {
		a.Timeout = max(a.Timeout, time.Duration(step.Timeout))
	}
	if sock.resume.willResume(sock.spec) && sock.spec.Resume.Unlimited {
		a.Limit.Rate = specs.Rate{}
	}
	if sock.httpClients != nil && !sock.resume.hasOwnURL() { // resume.url may need no credentials
		a.Prepare = sock.logIn
	}
	return a
}

// shutdown closes the sessions, and flushes the buffer, the acknowledgements and the resume state.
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
	deadline := time.Now().Add(timeouts.SinkFlush.Duration())
	sock.feed.SetReplays(sock.acks != nil || sock.resume.hasSettledValues())
	sock.feed.CloseBuffer(&completeUntil)
	sock.acks.Drain(sock.held, time.Until(deadline))
	sock.resume.close(sock.feed.IsSettled(sock.feed.Position()), sock.feed.Discarded())
}
