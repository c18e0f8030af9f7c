package webhook

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// A crash leaves every stored intent in doubt, so an intent is stored as late as possible:
//
//	admitted ─▶ connected ─▶ intent slot ─▶ intent stored ─▶ written, slot released ─▶ response
//
// A slot waits for the receiver only briefly: see connectDelay and maxWriteDelay.
const (
	// maxUnwrittenIntents is the number of a node's intent slots, which all webhooks share.
	maxUnwrittenIntents = 192
	// maxWriteDelay is how long a request keeps its slot once the intent is stored. It matters only if the request needs
	// another connection, or shares one that is congested.
	maxWriteDelay = time.Second
	// maxIntentWait is how long a connection waits for the intent. Servers close a connection without a request after
	// 5 s or more, and signatures and tokens expire.
	maxIntentWait = 4 * time.Second
	// staleAfter is the wait for the intent after which a lost connection is not the receiver's failure.
	staleAfter = time.Second
)

var errStopped = errors.New("the webhook stopped before the event was sent")

// intentGate holds the request of one attempt back until its intent is stored. The request's goroutine calls its
// methods, and the writer closes stored.
type intentGate struct {
	delivery   *delivery
	ctx        context.Context // ends when the run stores no more intents
	slots      limit.Slots
	connected  chan<- *intentGate // to the loop
	stored     chan struct{}
	admittedAt time.Time

	releaseSlot func()        // nil until the gate has a slot; any goroutine may call it repeatedly
	endWrite    func()        // nil until the gate is open
	waited      time.Duration // with a connection
}

// runAttempt calls attempt, which must pass beforeWrite to package httpclient. If etcd was too slow for the connection,
// it waits for the intent and then calls attempt again. It returns errStopped if the run stopped before the intent.
func (g *intentGate) runAttempt(attempt func(beforeWrite writeHook) outcome) (outcome, error) {
	defer func() {
		if g.releaseSlot != nil {
			g.releaseSlot()
		}
	}()
	o := attempt(g.holdConnection)
	o.duration -= g.waited
	if o.effect != notSent || g.waited < staleAfter && (g.ctx.Err() == nil || g.endWrite != nil) {
		return o, nil
	}
	if cmp.Or(g.awaitIntent(g.ctx), g.ctx.Err()) != nil {
		return outcome{}, errStopped
	}
	return attempt(g.holdConnection), nil
}

// holdConnection is the writeHook of the attempt.
func (g *intentGate) holdConnection() (onWrite func(), err error) {
	began := time.Now()
	ctx, cancel := limit.WithTimeout(g.ctx, maxIntentWait, nil).FixDeadline()
	defer cancel()
	err = g.awaitIntent(ctx)
	g.waited += time.Since(began)
	return g.endWrite, err
}

// awaitIntent takes a slot, asks the loop to store the intent, and waits until it has. If ctx ends first, a later call
// continues from the step that was reached.
func (g *intentGate) awaitIntent(ctx context.Context) (err error) {
	if g.endWrite != nil {
		return nil
	}
	if g.releaseSlot == nil {
		if g.releaseSlot, err = g.slots.Acquire(ctx); err != nil {
			return err
		}
		select {
		case g.connected <- g:
		case <-g.ctx.Done():
		}
	}
	select {
	case <-g.stored:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	timer := time.AfterFunc(maxWriteDelay, g.releaseSlot)
	g.endWrite = sync.OnceFunc(func() {
		timer.Stop()
		g.releaseSlot()
	})
	return nil
}
