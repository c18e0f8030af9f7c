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
	"github.com/drm-cluster/drm/internal/feed/rates"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/state"
)

// feed is the state of one redis resource during one run.
type feed struct {
	*Runner
	ctx     context.Context
	spec    *spec
	claim   cluster.Claim // with Spec cleared
	buffer  sink.Buffer[item]
	backoff resources.Pauses
	subs    []*subscription

	keyEvents *keyEvents // nil unless a subscription may receive key events

	refusals chan struct{} // signals that at least one subscription was refused

	mu         sync.Mutex        // protects the fields below; only the buffer's mutex may be locked after it
	refusal    cluster.Condition // of the most recently refused subscriptions
	subCounts  [numSubStates]int // number of subscriptions in each state
	liveSince  time.Time         // since when all subscriptions are live
	pendingGap resources.Gap     // ended, but not yet passed to the buffer; none if Reason is empty

	completeUntil *time.Time // argument for Buffer.Close; nil for streams and lists
	meteredState  string     // state of an ownConn in the metrics; used only by the goroutine of Run
}

// newFeed parses the claim's spec and returns a feed with an open buffer and sink.
func (r *Runner) newFeed(ctx context.Context, c cluster.Claim) (*feed, error) {
	spec, err := readSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, err
	}
	f := &feed{Runner: r, ctx: ctx, spec: spec, claim: c, backoff: spec.Reconnect.Pauses(0), refusals: make(chan struct{}, 1)}
	if c.Past != nil {
		f.backoff.Failures = c.Past.Attempts
	}
	f.claim.Spec = nil // already parsed; do not keep thousands of specs in memory twice
	f.buffer.Open(r.sinks, spec.Sink, &spec.Buffer, c, f)
	f.buffer.Sink.UseTokens(tokens.NewCache(ctx, r.book, c))
	return f, nil
}

// logger returns a logger with the attributes of this resource. It is not cached, because that would cost each resource
// several hundred bytes.
func (f *feed) logger() *slog.Logger {
	return f.log.With("kind", Kind, "resource", f.claim.Key.ID, "epoch", f.claim.Epoch, "server", f.spec.Target.String())
}

// dropTooLong counts a message that exceeds max_payload as dropped, and returns the gap that replaces it.
func (f *feed) dropTooLong(at time.Time) *resources.Gap {
	f.meter.Drop(Kind, resources.DropTooBig, 1)
	return &resources.Gap{From: at, To: at, Reason: fmt.Sprintf("a message was longer than %d bytes (max_payload)", f.spec.MaxPayload)}
}

// countMessage counts a message that was read from a channel or key, and passes it to tails.
func (f *feed) countMessage(source string, data []byte) {
	f.meter.Receive(Kind)
	f.meter.Rates.Count(f.claim.Key, rates.Messages, 1)
	f.meter.Rates.Record(f.claim.Key, f.claim.Epoch, time.Now(), source, data)
}

// handleMessage queues a pub/sub message. It can block only if the connection is not shared.
func (f *feed) handleMessage(i item) {
	f.countMessage(i.channel, i.data)
	f.mu.Lock()
	f.flushGap() // a message may arrive before the other channels are confirmed
	f.mu.Unlock()
	if i.data == nil || len(i.data) > int(f.spec.MaxPayload) {
		f.buffer.Note(*f.dropTooLong(time.Now()))
		return
	}
	_ = f.buffer.Push(f.ctx, i) // the buffer counts a dropped message and reports it as a gap
}

// item is a pub/sub message, a stream entry or a list element. The spec's expressions are evaluated only when it leaves
// the buffer, so that they do not delay other users of the connection.
type item struct {
	channel string // or the key of the stream or list
	pattern string
	id      string // stream entries only
	data    []byte
}

// exprEnv holds the variables available to a spec's expressions.
type exprEnv struct {
	Channel string    `expr:"channel"` // or the key of the stream or list
	Pattern string    `expr:"pattern"` // the pattern that matched, in mode pattern
	ID      string    `expr:"id"`      // the entry's ID, in mode stream
	Time    time.Time `expr:"time"`    // arrival time
	Data    any       `expr:"data"`    // parsed JSON, or the text if it is not JSON
}

func newExprEnv(i *item, at time.Time) exprEnv {
	return exprEnv{Channel: i.channel, Pattern: i.pattern, ID: i.id, Time: at, Data: resources.ParseData(i.data)}
}

// evaluate applies the spec's filter and transform to i and stores the result in m. wanted is false if the item is
// filtered out or an expression fails.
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

// Size implements sink.Owner.
func (f *feed) Size(i *item) int { return len(i.data) }

// Origin implements sink.Owner.
func (f *feed) Origin() sink.Message {
	return sink.Message{Source: "drm/" + f.claim.Key.String(), Epoch: f.claim.Epoch, Node: f.claim.Node}
}

// Fill implements sink.Owner. A stream entry keeps its Redis ID, which is the same in every attempt and for every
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

// failure describes why a connection attempt, a connection or a subscription ended, and how to retry.
type failure struct {
	state      string // the state to report during the backoff
	persistent bool   // an early retry is unlikely to help
	result     string // for a connection attempt: one of resources.ConnectResults
	err        error
}

// classifyError maps err to the state to report, the result to count and the type of backoff.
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

// retryDelay advances backoff and returns the delay before the next attempt. uptime is how long the connection had
// worked.
func (f *failure) retryDelay(backoff *resources.Pauses, uptime time.Duration) time.Duration {
	d := backoff.Next(uptime)
	switch {
	case f.state == resources.StateAuthFailed:
		return backoff.Unauthorized()
	case f.persistent:
		return backoff.Long()
	}
	return d
}

// ownConn is the unshared connection of a stream or list resource to the server that has its key.
type ownConn struct {
	*redisconn.Conn
	asking     bool   // the key's slot is migrating to this server, so commands need ASKING first
	askingSent []bool // for each awaited reply, whether a reply to ASKING precedes it
}

// send pipelines commands. The caller must call receive once for each.
func (o *ownConn) send(commands ...[]any) error {
	inTx := false // one ASKING covers a whole transaction
	for _, c := range commands {
		needsAsking := o.asking && !inTx
		if needsAsking {
			if err := o.Send("ASKING"); err != nil {
				return err
			}
		}
		name := fmt.Sprint(c[0])
		if err := o.Send(name, c[1:]...); err != nil {
			return err
		}
		o.askingSent = append(o.askingSent, needsAsking)
		inTx = name == "MULTI" || inTx && name != "EXEC"
	}
	return o.Flush()
}

// receive returns the reply to the oldest unanswered command.
func (o *ownConn) receive() (any, error) {
	askingSent := o.askingSent[0]
	o.askingSent = o.askingSent[1:]
	if askingSent {
		if _, err := o.Receive(); err != nil {
			return nil, err
		}
	}
	return o.Receive()
}

// do sends one command and returns its reply.
func (o *ownConn) do(command ...any) (any, error) {
	if err := o.send(command); err != nil {
		return nil, err
	}
	return o.receive()
}

// redirect is the target of a MOVED or ASK reply. The zero value stands for the server in the spec.
type redirect struct {
	addr   string
	asking bool
}

// keepConnected calls use with one connection after another until the run ends, following redirects and backing off
// after failures. A connection is closed when connCtx ends, at the latest. keepConnected returns the cause of the run's
// context, or an error of the state store, which reconnecting cannot fix.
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

// setMeteredState moves the feed's own connection to state in the metrics. An empty state removes it.
func (f *feed) setMeteredState(state string) {
	f.meter.Connection(Kind, f.meteredState, state)
	f.meteredState = state
}

// connectOnce waits for the connect_limit, dials, and calls use with the connection. It returns why the connection
// ended, how long it was up, and the redirect that the cluster replied with, if any.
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

// reportConnected reports and logs the connected state, once per connection.
func (f *feed) reportConnected(s *ownConn, more ...any) {
	if f.meteredState != resources.StateConnected {
		f.setMeteredState(resources.StateConnected)
		f.buffer.Show(cluster.Condition{State: resources.StateConnected})
		f.logger().Info("connected", append([]any{"address", s.Addr}, more...)...)
	}
}

// shutdownContext returns the context for writes that record progress. It outlives the run's context by
// finalWriteTimeout, so that the next holder need not repeat what the sink has accepted.
func (f *feed) shutdownContext() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(f.claim.Held)
	unbind := context.AfterFunc(f.ctx, func() { time.AfterFunc(finalWriteTimeout, cancel) })
	return ctx, func() { unbind(); cancel() }
}
