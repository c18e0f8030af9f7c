package redis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
	"github.com/drm-cluster/drm/state"
)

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
