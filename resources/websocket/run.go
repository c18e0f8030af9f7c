package websocket

import (
	"context"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/footprint"
	"github.com/drm-cluster/drm/resources"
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
