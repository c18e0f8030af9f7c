package redis

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/state"
)

// feed is one resource for the time of one run.
type feed struct {
	*Runner
	ctx     context.Context
	spec    *spec
	claim   cluster.Claim // without its spec
	buffer  sink.Buffer[item]
	backoff resources.Pauses
	subs    []*subscription

	refusals chan struct{} // one or more subs were refused

	mu         sync.Mutex        // protects what follows; only that of the buffer is locked after it
	refusal    cluster.Condition // of the subs that were refused last
	subCounts  [numSubStates]int // how many subs stand so
	liveSince  time.Time         // all are live
	pendingGap resources.Gap     // that the sink is still to be told of; no reason: none

	completeUntil *time.Time // until when nothing is missing, when the run has ended; nil: the cursor of a stream tells
	meteredState  string     // the state in the figures, of a stream; owned by the goroutine of Run
}

func (r *Runner) newFeed(ctx context.Context, c cluster.Claim) (*feed, error) {
	spec, err := readSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, err
	}
	f := &feed{Runner: r, ctx: ctx, spec: spec, claim: c, backoff: spec.Reconnect.Pauses(0), refusals: make(chan struct{}, 1)}
	if c.Past != nil {
		f.backoff.Failures = c.Past.Attempts
	}
	f.claim.Spec = nil // it is read; thousands of specs are not to be kept in memory twice
	f.buffer.Open(r.sinks, spec.Sink, &spec.Buffer, c, f)
	f.buffer.Sink.UseTokens(tokens.NewCache(ctx, r.book, c))
	return f, nil
}

// logger returns the logger with what tells the resources apart. It is made anew each time: kept, it would cost each
// resource some hundred bytes.
func (f *feed) logger() *slog.Logger {
	return f.log.With("kind", Kind, "resource", f.claim.Key.ID, "epoch", f.claim.Epoch, "server", f.spec.Target.String())
}

// dropTooLong counts something that came in and is longer than the spec allows, and returns the gap that it leaves.
func (f *feed) dropTooLong(at time.Time) *resources.Gap {
	f.meter.Drop(Kind, resources.DropTooBig, 1)
	return &resources.Gap{From: at, To: at, Reason: fmt.Sprintf("what came was longer than %d bytes (max_payload)", f.spec.MaxPayload)}
}

// countMessage counts a message that was read from a channel or key, and passes it to tails.
func (f *feed) countMessage(source string, data []byte) {
	f.meter.Receive(Kind)
	f.meter.Rates.Count(f.claim.Key, rates.Messages, 1)
	f.meter.Rates.Record(f.claim.Key, f.claim.Epoch, time.Now(), source, data)
}

// handleMessage takes a message that came in. It blocks only if the connection is this resource's own.
func (f *feed) handleMessage(i item) {
	f.countMessage(i.channel, i.data)
	f.mu.Lock()
	f.flushGap() // this may come before other channels are confirmed
	f.mu.Unlock()
	if i.data == nil || len(i.data) > int(f.spec.MaxPayload) {
		f.buffer.Note(*f.dropTooLong(time.Now()))
		return
	}
	_ = f.buffer.Push(f.ctx, i) // what is not kept is counted, and told as a gap
}

// item is a message of a channel, an entry of a stream or an element of a list. Its expressions are evaluated only when
// it leaves the buffer, so that they hold up nobody else on the connection.
type item struct {
	channel string // or the key of the stream
	pattern string
	id      string // of an entry
	data    []byte
}

// exprEnv are what the expressions of a spec may name.
type exprEnv struct {
	Channel string    `expr:"channel"` // or the key of the stream
	Pattern string    `expr:"pattern"` // that the channel matched, of mode pattern
	ID      string    `expr:"id"`      // of an entry, of mode stream
	Time    time.Time `expr:"time"`    // when it came in
	Data    any       `expr:"data"`    // as JSON has it; text when it is none
}

func newExprEnv(i *item, at time.Time) exprEnv {
	return exprEnv{Channel: i.channel, Pattern: i.pattern, ID: i.id, Time: at, Data: resources.ParseData(i.data)}
}

// evaluate completes what is to be passed on of an item, if anything is.
func (s *spec) evaluate(i *item, m *sink.Message) (wanted bool, err error) {
	m.Data = i.data
	if s.Filter.Empty() && s.Transform.Empty() {
		return true, nil
	}
	values := newExprEnv(i, m.Time)
	if wanted, err := s.Wants(values); !wanted {
		return false, err
	}
	err = s.MakeOf(&resources.Original{Raw: i.data, Value: values.Data}, values, &m.Data, &m.ContentType)
	return err == nil, err
}

// What the buffer asks of its owner: see sink.Owner.

// Size implements sink.Owner.
func (f *feed) Size(i *item) int { return len(i.data) }

// Origin implements sink.Owner.
func (f *feed) Origin() sink.Message {
	return sink.Message{Source: "drm/" + f.claim.Key.String(), Epoch: f.claim.Epoch, Node: f.claim.Node}
}

// Fill implements sink.Owner. An entry keeps the id that redis gave it: it is the same in every attempt, of every
// holder.
func (f *feed) Fill(m *sink.Message, i *item) bool {
	m.ID, m.Type, m.Subject = i.id, "drm.redis.message", i.channel
	wanted, err := f.spec.evaluate(i, m)
	f.buffer.Judge(err)
	if err != nil {
		f.logger().Warn("message dropped", "subject", i.channel, "err", err)
	}
	return wanted
}

// Missed implements sink.Owner.
func (f *feed) Missed(g resources.Gap) bool {
	f.meter.Miss(Kind, g)
	return f.spec.EmitGaps
}

// Dropped implements sink.Owner.
func (f *feed) Dropped(reason string, n int) { f.meter.Drop(Kind, reason, n) }

// Refused implements sink.Owner.
func (f *feed) Refused(err *sink.RefusedError) {
	f.logger().Warn("messages refused by the sink", "err", err)
}

// Report implements sink.Owner.
func (f *feed) Report(c cluster.Condition) { f.claim.Report(c) }

// Sent implements sink.Owner.
func (f *feed) Sent(uint64) {}

// failure says why an attempt, a connection or a subscription is over, and what follows from it.
type failure struct {
	state      string // to report while waiting
	persistent bool   // trying again will hardly help
	result     string // of an attempt to connect: one of resources.ConnectResults
	err        error
}

// classifyError says what follows from an error.
func classifyError(err error) *failure {
	e := &failure{state: resources.StateBackingOff, result: resources.ConnectFailed, err: err}
	code := redisconn.Code(err)
	switch {
	case redisconn.IsLogin(err) || code == "NOPERM":
		e.state, e.result = resources.StateAuthFailed, resources.ConnectAuth
	case resources.IsBlocked(err):
		e.persistent, e.result = true, resources.ConnectBlocked
	case code == "WRONGTYPE":
		e.persistent, e.result = true, resources.ConnectRejected
	case code == "LOADING" || code == "MASTERDOWN" || code == "CLUSTERDOWN" || code == "BUSY":
		e.result = resources.ConnectThrottled
	case code != "":
		e.result = resources.ConnectRejected
	case errors.Is(err, os.ErrDeadlineExceeded):
		e.state = resources.StateSilent
	}
	return e
}

// retryDelay is how long to wait after something is over that had worked for a while.
func (e *failure) retryDelay(backoff *resources.Pauses, uptime time.Duration) time.Duration {
	d := backoff.Next(uptime)
	switch {
	case e.state == resources.StateAuthFailed:
		return backoff.Unauthorized()
	case e.persistent:
		return backoff.Long()
	}
	return d
}

// ownConn is the connection of one resource alone, to the server that has its key.
type ownConn struct {
	*redisconn.Conn
	asking     bool   // the key is on its way there: a command for it is taken only after ASKING
	askingSent []bool // of each answer to come: that to ASKING comes before
}

// send sends commands together. Each is to be followed by one call of answer.
func (s *ownConn) send(commands ...[]any) error {
	inTx := false // a transaction, for all of which one ASKING will do
	for _, c := range commands {
		needsAsking := s.asking && !inTx
		if needsAsking {
			if err := s.Send("ASKING"); err != nil {
				return err
			}
		}
		name := fmt.Sprint(c[0])
		if err := s.Send(name, c[1:]...); err != nil {
			return err
		}
		s.askingSent = append(s.askingSent, needsAsking)
		inTx = name == "MULTI" || inTx && name != "EXEC"
	}
	return s.Flush()
}

// receive returns the next answer.
func (s *ownConn) receive() (any, error) {
	askingSent := s.askingSent[0]
	s.askingSent = s.askingSent[1:]
	if askingSent {
		if _, err := s.Receive(); err != nil {
			return nil, err
		}
	}
	return s.Receive()
}

// do sends one command and returns its answer.
func (s *ownConn) do(command ...any) (any, error) {
	if err := s.send(command); err != nil {
		return nil, err
	}
	return s.receive()
}

// redirect is where a cluster has sent us; the zero value is where the spec leads.
type redirect struct {
	addr   string
	asking bool
}

// keepConnected makes one connection after the other and has each used, until the run is over. A connection is closed
// at the latest when until ends. An error that is not ctx's comes from the state, which no redis server can mend.
func (f *feed) keepConnected(connCtx context.Context, use func(*ownConn) error) error {
	defer func() { f.setMeteredState("") }()
	var at redirect
	for redirects := 0; ; {
		cause, uptime, to := f.connectOnce(connCtx, at, use)
		if err := resources.Cause(f.ctx); err != nil {
			return err
		}
		if errors.Is(cause.err, state.ErrFenced) || errors.Is(cause.err, state.ErrUnsettled) {
			return cause.err
		}
		if to.addr != "" && redirects < maxRedirects {
			at, redirects = to, redirects+1
			continue
		}
		at, redirects = redirect{}, 0
		f.setMeteredState(cause.state)
		c := f.scheduleRetry(cause, uptime)
		f.buffer.Show(c)
		if err := resources.Wait(f.ctx, time.Until(c.NextTry)); err != nil {
			return err
		}
	}
}

// setMeteredState shows the connection, which is this resource's alone, in the figures.
func (f *feed) setMeteredState(state string) {
	f.meter.Connection(Kind, f.meteredState, state)
	f.meteredState = state
}

// connectOnce makes one connection, when it is its turn, and has it used until it is over. It returns why, how long it
// worked, and where the cluster says that the key is.
func (f *feed) connectOnce(connCtx context.Context, at redirect, use func(*ownConn) error) (cause *failure, uptime time.Duration, to redirect) {
	reportTrying := func(state string, cause error) {
		f.setMeteredState(state)
		f.buffer.ShowTrying(state, cause)
	}
	release, err := f.budgets.Enter(f.ctx, f.spec.limitGroup(), f.spec.ConnectLimit, func(cause error) { reportTrying(resources.StateWaiting, cause) })
	if err != nil {
		return classifyError(err), 0, to
	}
	defer release()
	reportTrying(resources.StateConnecting, nil)
	timeout := time.Duration(f.spec.blockTimeout() + f.spec.Ping.Timeout)
	var conn *redisconn.Conn
	if at.addr == "" {
		conn, err = f.dialer.Dial(f.ctx, &f.spec.Target, timeout)
	} else {
		conn, err = f.dialer.DialAt(f.ctx, &f.spec.Target, at.addr, timeout)
	}
	if err != nil {
		cause := classifyError(err)
		f.meter.Connect(Kind, cause.result)
		f.meter.Rates.Count(f.claim.Key, rates.Errors, 1)
		return cause, 0, to
	}
	defer conn.Close()
	defer context.AfterFunc(connCtx, func() { _ = conn.Close() })()
	f.meter.Connect(Kind, resources.ConnectOK)
	conn.SetLimits(f.spec.limits())
	since := time.Now()
	err = use(&ownConn{Conn: conn, asking: at.asking})
	to.addr, to.asking = redisconn.Elsewhere(err, conn.Addr)
	return classifyError(err), time.Since(since), to
}

// reportConnected tells, once for each connection, that it can be used.
func (f *feed) reportConnected(s *ownConn, more ...any) {
	if f.meteredState != resources.StateConnected {
		f.setMeteredState(resources.StateConnected)
		f.buffer.Show(cluster.Condition{State: resources.StateConnected})
		f.logger().Info("connected", append([]any{"address", s.Addr}, more...)...)
	}
}

// shutdownContext returns a context for what is written as the run ends: it goes on for a moment after the run's own, so that
// the next holder need not do again what the sink has taken.
func (f *feed) shutdownContext() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(f.claim.Held)
	unbind := context.AfterFunc(f.ctx, func() { time.AfterFunc(finalWriteTimeout, cancel) })
	return ctx, func() { unbind(); cancel() }
}
