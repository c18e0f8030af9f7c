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

// heldFeed is one resource for the time of one run.
type heldFeed struct {
	*Runner
	ctx    context.Context
	spec   *spec
	claim  cluster.Claim // without its spec
	buffer sink.Buffer[item]
	pauses resources.Pauses
	subs   []*sub

	refusals chan struct{} // one or more subs were refused

	mu      sync.Mutex        // protects what follows; only that of the buffer is locked after it
	refusal cluster.Condition // of the subs that were refused last
	stand   [standings]int    // how many subs stand so
	since   time.Time         // all are live
	over    resources.Gap     // that the sink is still to be told of; no reason: none

	heard   *time.Time // until when nothing is missing, when the run has ended; nil: the cursor of a stream tells
	counted string     // the state in the figures, of a stream; owned by the goroutine of Run
}

func (r *Runner) newHold(ctx context.Context, c cluster.Claim) (*heldFeed, error) {
	spec, err := readSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, err
	}
	h := &heldFeed{Runner: r, ctx: ctx, spec: spec, claim: c, pauses: spec.Reconnect.Pauses(0), refusals: make(chan struct{}, 1)}
	if c.Past != nil {
		h.pauses.Failures = c.Past.Attempts
	}
	h.claim.Spec = nil // it is read; thousands of specs are not to be kept in memory twice
	h.buffer.Open(r.sinks, spec.Sink, &spec.Buffer, c, h)
	h.buffer.Sink.UseTokens(tokens.NewCache(ctx, r.book, c))
	return h, nil
}

// logged returns the logger with what tells the resources apart. It is made anew each time: kept, it would cost each
// resource some hundred bytes.
func (h *heldFeed) logged() *slog.Logger {
	return h.log.With("kind", Kind, "resource", h.claim.Key.ID, "epoch", h.claim.Epoch, "server", h.spec.Target.String())
}

// tooLong counts something that came in and is longer than the spec allows, and returns the gap that it leaves.
func (h *heldFeed) tooLong(at time.Time) *resources.Gap {
	h.meter.Drop(Kind, resources.DropTooBig, 1)
	return &resources.Gap{From: at, To: at, Reason: fmt.Sprintf("what came was longer than %d bytes (max_payload)", h.spec.MaxPayload)}
}

// countMessage counts a message that was read from a channel or key, and passes it to tails.
func (h *heldFeed) countMessage(source string, data []byte) {
	h.meter.Receive(Kind)
	h.meter.Rates.Count(h.claim.Key, rates.Messages, 1)
	h.meter.Rates.Record(h.claim.Key, h.claim.Epoch, time.Now(), source, data)
}

// receive takes a message that came in. It blocks only if the connection is this resource's own.
func (h *heldFeed) receive(i item) {
	h.countMessage(i.channel, i.data)
	h.mu.Lock()
	h.tellGap() // this may come before other channels are confirmed
	h.mu.Unlock()
	if i.data == nil || len(i.data) > int(h.spec.MaxPayload) {
		h.buffer.Note(*h.tooLong(time.Now()))
		return
	}
	_ = h.buffer.Push(h.ctx, i) // what is not kept is counted, and told as a gap
}

// item is a message of a channel, an entry of a stream or an element of a list. Its expressions are evaluated only when
// it leaves the buffer, so that they hold up nobody else on the connection.
type item struct {
	channel string // or the key of the stream
	pattern string
	id      string // of an entry
	data    []byte
}

// terms are what the expressions of a spec may name.
type terms struct {
	Channel string    `expr:"channel"` // or the key of the stream
	Pattern string    `expr:"pattern"` // that the channel matched, of mode pattern
	ID      string    `expr:"id"`      // of an entry, of mode stream
	Time    time.Time `expr:"time"`    // when it came in
	Data    any       `expr:"data"`    // as JSON has it; text when it is none
}

func termsOf(i *item, at time.Time) terms {
	return terms{Channel: i.channel, Pattern: i.pattern, ID: i.id, Time: at, Data: resources.ParseData(i.data)}
}

// shape completes what is to be passed on of an item, if anything is.
func (s *spec) shape(i *item, m *sink.Message) (wanted bool, err error) {
	m.Data = i.data
	if s.Filter.Empty() && s.Transform.Empty() {
		return true, nil
	}
	values := termsOf(i, m.Time)
	if wanted, err := s.Wants(values); !wanted {
		return false, err
	}
	err = s.MakeOf(&resources.Original{Raw: i.data, Value: values.Data}, values, &m.Data, &m.ContentType)
	return err == nil, err
}

// What the buffer asks of its owner: see sink.Owner.

// Size implements sink.Owner.
func (h *heldFeed) Size(i *item) int { return len(i.data) }

// Origin implements sink.Owner.
func (h *heldFeed) Origin() sink.Message {
	return sink.Message{Source: "drm/" + h.claim.Key.String(), Epoch: h.claim.Epoch, Node: h.claim.Node}
}

// Fill implements sink.Owner. An entry keeps the id that redis gave it: it is the same in every attempt, of every
// holder.
func (h *heldFeed) Fill(m *sink.Message, i *item) bool {
	m.ID, m.Type, m.Subject = i.id, "drm.redis.message", i.channel
	wanted, err := h.spec.shape(i, m)
	h.buffer.Judge(err)
	if err != nil {
		h.logged().Warn("message dropped", "subject", i.channel, "err", err)
	}
	return wanted
}

// Missed implements sink.Owner.
func (h *heldFeed) Missed(g resources.Gap) bool {
	h.meter.Miss(Kind, g)
	return h.spec.EmitGaps
}

// Dropped implements sink.Owner.
func (h *heldFeed) Dropped(reason string, n int) { h.meter.Drop(Kind, reason, n) }

// Refused implements sink.Owner.
func (h *heldFeed) Refused(err *sink.RefusedError) {
	h.logged().Warn("messages refused by the sink", "err", err)
}

// Report implements sink.Owner.
func (h *heldFeed) Report(c cluster.Condition) { h.claim.Report(c) }

// Sent implements sink.Owner.
func (h *heldFeed) Sent(uint64) {}

// ended says why an attempt, a connection or a subscription is over, and what follows from it.
type ended struct {
	state  string // to report while waiting
	lasts  bool   // trying again will hardly help
	result string // of an attempt to connect: one of resources.ConnectResults
	err    error
}

// judge says what follows from an error.
func judge(err error) *ended {
	e := &ended{state: resources.StateBackingOff, result: resources.ConnectFailed, err: err}
	code := redisconn.Code(err)
	switch {
	case redisconn.IsLogin(err) || code == "NOPERM":
		e.state, e.result = resources.StateAuthFailed, resources.ConnectAuth
	case resources.IsBlocked(err):
		e.lasts, e.result = true, resources.ConnectBlocked
	case code == "WRONGTYPE":
		e.lasts, e.result = true, resources.ConnectRejected
	case code == "LOADING" || code == "MASTERDOWN" || code == "CLUSTERDOWN" || code == "BUSY":
		e.result = resources.ConnectThrottled
	case code != "":
		e.result = resources.ConnectRejected
	case errors.Is(err, os.ErrDeadlineExceeded):
		e.state = resources.StateSilent
	}
	return e
}

// delay is how long to wait after something is over that had worked for a while.
func (e *ended) delay(pauses *resources.Pauses, worked time.Duration) time.Duration {
	d := pauses.Next(worked)
	switch {
	case e.state == resources.StateAuthFailed:
		return pauses.Unauthorized()
	case e.lasts:
		return pauses.Long()
	}
	return d
}

// server is the connection of one resource alone, to the server that has its key.
type server struct {
	*redisconn.Conn
	asking  bool   // the key is on its way there: a command for it is taken only after ASKING
	awaited []bool // of each answer to come: that to ASKING comes before
}

// ask sends commands together. Each is to be followed by one call of answer.
func (s *server) ask(commands ...[]any) error {
	within := false // a transaction, for all of which one ASKING will do
	for _, c := range commands {
		first := s.asking && !within
		if first {
			if err := s.Send("ASKING"); err != nil {
				return err
			}
		}
		name := fmt.Sprint(c[0])
		if err := s.Send(name, c[1:]...); err != nil {
			return err
		}
		s.awaited = append(s.awaited, first)
		within = name == "MULTI" || within && name != "EXEC"
	}
	return s.Flush()
}

// answer returns the next answer.
func (s *server) answer() (any, error) {
	first := s.awaited[0]
	s.awaited = s.awaited[1:]
	if first {
		if _, err := s.Receive(); err != nil {
			return nil, err
		}
	}
	return s.Receive()
}

// do sends one command and returns its answer.
func (s *server) do(command ...any) (any, error) {
	if err := s.ask(command); err != nil {
		return nil, err
	}
	return s.answer()
}

// elsewhere is where a cluster has sent us; the zero value is where the spec leads.
type elsewhere struct {
	addr   string
	asking bool
}

// keepConnected makes one connection after the other and has each used, until the run is over. A connection is closed
// at the latest when until ends. An error that is not ctx's comes from the state, which no redis server can mend.
func (h *heldFeed) keepConnected(until context.Context, use func(*server) error) error {
	defer func() { h.countAs("") }()
	var at elsewhere
	for hops := 0; ; {
		why, worked, to := h.connectOnce(until, at, use)
		if err := resources.Cause(h.ctx); err != nil {
			return err
		}
		if errors.Is(why.err, state.ErrFenced) || errors.Is(why.err, state.ErrUnsettled) {
			return why.err
		}
		if to.addr != "" && hops < maxHops {
			at, hops = to, hops+1
			continue
		}
		at, hops = elsewhere{}, 0
		h.countAs(why.state)
		c := h.retry(why, worked)
		h.buffer.Show(c)
		if err := resources.Wait(h.ctx, time.Until(c.NextTry)); err != nil {
			return err
		}
	}
}

// countAs shows the connection, which is this resource's alone, in the figures.
func (h *heldFeed) countAs(state string) {
	h.meter.Connection(Kind, h.counted, state)
	h.counted = state
}

// connectOnce makes one connection, when it is its turn, and has it used until it is over. It returns why, how long it
// worked, and where the cluster says that the key is.
func (h *heldFeed) connectOnce(until context.Context, at elsewhere, use func(*server) error) (why *ended, worked time.Duration, to elsewhere) {
	try := func(state string, why error) {
		h.countAs(state)
		h.buffer.ShowTrying(state, why)
	}
	leave, err := h.budgets.Enter(h.ctx, h.spec.group(), h.spec.ConnectLimit, func(why error) { try(resources.StateWaiting, why) })
	if err != nil {
		return judge(err), 0, to
	}
	defer leave()
	try(resources.StateConnecting, nil)
	patience := time.Duration(h.spec.block() + h.spec.Ping.Timeout)
	var conn *redisconn.Conn
	if at.addr == "" {
		conn, err = h.dialer.Dial(h.ctx, &h.spec.Target, patience)
	} else {
		conn, err = h.dialer.DialAt(h.ctx, &h.spec.Target, at.addr, patience)
	}
	if err != nil {
		why := judge(err)
		h.meter.Connect(Kind, why.result)
		h.meter.Rates.Count(h.claim.Key, rates.Errors, 1)
		return why, 0, to
	}
	defer conn.Close()
	defer context.AfterFunc(until, func() { _ = conn.Close() })()
	h.meter.Connect(Kind, resources.ConnectOK)
	conn.SetLimits(h.spec.limits())
	since := time.Now()
	err = use(&server{Conn: conn, asking: at.asking})
	to.addr, to.asking = redisconn.Elsewhere(err, conn.Addr)
	return judge(err), time.Since(since), to
}

// works tells, once for each connection, that it can be used.
func (h *heldFeed) works(s *server, more ...any) {
	if h.counted != resources.StateConnected {
		h.countAs(resources.StateConnected)
		h.buffer.Show(cluster.Condition{State: resources.StateConnected})
		h.logged().Info("connected", append([]any{"address", s.Addr}, more...)...)
	}
}

// writing returns a context for what is written as the run ends: it goes on for a moment after the run's own, so that
// the next holder need not do again what the sink has taken.
func (h *heldFeed) writing() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(h.claim.Held)
	unbind := context.AfterFunc(h.ctx, func() { time.AfterFunc(partingWrite, cancel) })
	return ctx, func() { unbind(); cancel() }
}
