package post

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

func newCallers(c *connLimiter, n int) []*Places {
	all := make([]*Places, n)
	for i := range all {
		all[i] = newPlaces(c)
	}
	return all
}

// tryCollect reports whether the pending request has been granted, and if so counts its slots.
func (p *Places) tryCollect() bool {
	select {
	case <-p.Come():
		p.Came()
		return true
	default:
		return false
	}
}

// A request for several slots is granted as a whole, and a later, smaller request does not overtake it.
func TestSlotsAreGrantedTogether(t *testing.T) {
	c := &connLimiter{window: limit.NewWindow(maxConns, maxConns), used: maxConns}
	p := newCallers(c, 2)
	if p[0].Ask(4) || p[1].Ask(1) {
		t.Fatal("there is more room than connections")
	}
	for range 3 {
		if c.release(1); p[0].tryCollect() || p[1].tryCollect() {
			t.Fatalf("%d and %d came before there were four", p[0].Count(), p[1].Count())
		}
	}
	if c.release(1); !p[0].tryCollect() || p[0].Count() != 4 || p[1].tryCollect() {
		t.Errorf("%d and %d came of four; want all for the first", p[0].Count(), p[1].Count())
	}
	if p[0].Keep(3); !p[1].tryCollect() {
		t.Error("the second caller did not get the slots that the first released")
	}
}

// A busy caller keeps its slots for a time slice, but yields immediately to a caller that has had none.
func TestSlotsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &connLimiter{window: limit.NewWindow(maxConns, maxConns), used: maxConns - 1}
		p := newCallers(c, 3)
		if !p[0].Ask(1) || p[1].Ask(1) {
			t.Fatal("want one place for the first")
		}
		if p[0].Share(0); !p[1].tryCollect() || p[0].Ask(1) {
			t.Fatal("the first did not let the second have its turn")
		}
		if p[1].Share(0); p[1].Count() != 1 {
			t.Error("the second has let the first go again before its time slice was over")
		}
		p[2].Ask(1)
		if p[1].Share(0); !p[2].tryCollect() || p[0].tryCollect() {
			t.Error("the third, who has had no place, did not come before the first")
		}
		time.Sleep(timeSlice + 1)
		if p[2].Share(0); !p[0].tryCollect() {
			t.Error("the third keeps its place from the first for more than a time slice")
		}
	})
}

// A busy caller is not starved by a stream of new callers.
func TestBusyCallerIsNotStarved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &connLimiter{window: limit.NewWindow(maxConns, maxConns), used: maxConns - 1}
		p := newCallers(c, 3)
		p[0].Ask(1)
		p[1].Ask(1)
		p[0].Share(0)
		p[0].Ask(1)
		time.Sleep(firstLead + 1)
		p[2].Ask(1)
		if c.release(1); !p[0].tryCollect() || p[2].tryCollect() {
			t.Error("who came much later has gone first")
		}
	})
}

// Close releases all slots, including those that were granted but not yet counted.
func TestCloseReleasesAllSlots(t *testing.T) {
	c := &connLimiter{window: limit.NewWindow(maxConns, maxConns), used: maxConns}
	p := newCallers(c, 2)
	p[0].Ask(1)
	p[1].Ask(1)
	c.release(1)
	for _, each := range p {
		each.Close()
	}
	if c.used != maxConns-1 || c.priority.Len()+c.regular.Len() > 0 {
		t.Errorf("%d places are in use, and %d wait; want %d and none", c.used, c.priority.Len()+c.regular.Len(), maxConns-1)
	}
}

// A Poster with many requests to a saturated host does not delay the first request of another Poster.
func TestOneOfManyWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &connLimiter{window: limit.NewWindow(maxConns, maxConns)}
		limiter := func() *connLimiter { return c }
		c.enqueue(limit.NewWaiter(slotRequest{n: maxConns}))
		var order []string
		enter := func(name string, p *Poster, ctx context.Context) {
			go func() {
				if p.acquireSlot(ctx) == nil {
					order = append(order, name)
				}
			}()
			synctest.Wait()
		}
		many, one := &Poster{limiter: limiter, limiterGate: make(chan struct{}, 1)}, &Poster{limiter: limiter, limiterGate: make(chan struct{}, 1)}
		ctx, cancel := context.WithCancel(t.Context())
		enter("given up", many, ctx)
		cancel()
		for range 3 {
			enter("many", many, t.Context())
		}
		enter("one", one, t.Context())
		for range 4 {
			c.release(1)
			synctest.Wait()
		}
		if got := strings.Join(order, " "); got != "many one many many" {
			t.Errorf("they enter as %s", got)
		}
	})
}

// The requests of one caller, which may all hang, leave room for the first request of others.
func TestOneCallerDoesNotFillTheWindow(t *testing.T) {
	c := newConnLimiter()
	p := newCallers(c, 1+firstConns/4)
	for p[0].Ask(maxSlotsPerGrant) && p[0].Count() < maxConns {
		continue
	}
	for i, other := range p[1:] {
		if !other.Ask(4) {
			t.Fatalf("want a slot for caller %d, got none beside the %d of the first", i+1, p[0].Count())
		}
	}
	if newPlaces(c).Ask(1) {
		t.Errorf("want at most %d slots in use, got %d", firstConns, c.used)
	}
}
