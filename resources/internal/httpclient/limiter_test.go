package httpclient

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// newFullLimiter returns a limiter whose window is fully open and grants nothing by itself, with n callers.
func newFullLimiter(free, n int) (*connLimiter, []*ReservedSlots) {
	h := &hostLimiters{usual: connLimiter{window: limit.NewWindow(maxConns, maxConns, func(bool) {}), used: maxConns - free}}
	return &h.usual, newCallers(h, n)
}

func newCallers(h *hostLimiters, n int) []*ReservedSlots {
	all := make([]*ReservedSlots, n)
	for i := range all {
		all[i] = newReservedSlots(h, &limit.AttemptHistory{})
	}
	return all
}

// tryCollect reports whether the pending request has been granted, and if so counts its slots.
func (s *ReservedSlots) tryCollect() bool {
	select {
	case <-s.Granted():
		s.TakeGranted()
		return true
	default:
		return false
	}
}

// A request for several slots is granted as a whole, and a later, smaller request does not overtake it.
func TestSlotsAreGrantedTogether(t *testing.T) {
	c, slots := newFullLimiter(0, 2)
	if slots[0].Request(4) || slots[1].Request(1) {
		t.Fatal("there is more room than connections")
	}
	for range 3 {
		if c.release(1); slots[0].tryCollect() || slots[1].tryCollect() {
			t.Fatalf("%d and %d came before there were four", slots[0].Count(), slots[1].Count())
		}
	}
	if c.release(1); !slots[0].tryCollect() || slots[0].Count() != 4 || slots[1].tryCollect() {
		t.Errorf("%d and %d came of four; want all for the first", slots[0].Count(), slots[1].Count())
	}
	if slots[0].Keep(3); !slots[1].tryCollect() {
		t.Error("the second caller did not get the slots that the first released")
	}
}

// A busy caller keeps its slots for a time slice, but yields immediately to a caller that has had none.
func TestSlotsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, slots := newFullLimiter(1, 3)
		if !slots[0].Request(1) || slots[1].Request(1) {
			t.Fatal("want one place for the first")
		}
		if slots[0].Share(0); !slots[1].tryCollect() || slots[0].Request(1) {
			t.Fatal("the first did not let the second have its turn")
		}
		if slots[1].Share(0); slots[1].Count() != 1 {
			t.Error("the second has let the first go again before its time slice was over")
		}
		slots[2].Request(1)
		if slots[1].Share(0); !slots[2].tryCollect() || slots[0].tryCollect() {
			t.Error("the third, who has had no place, did not come before the first")
		}
		time.Sleep(timeSlice + 1)
		if slots[2].Share(0); !slots[0].tryCollect() {
			t.Error("the third keeps its place from the first for more than a time slice")
		}
	})
}

// A busy caller is not starved by a stream of new callers.
func TestBusyCallerIsNotStarved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, slots := newFullLimiter(1, 3)
		slots[0].Request(1)
		slots[1].Request(1)
		slots[0].Share(0)
		slots[0].Request(1)
		time.Sleep(firstLead + 1)
		slots[2].Request(1)
		if c.release(1); !slots[0].tryCollect() || slots[2].tryCollect() {
			t.Error("who came much later has gone first")
		}
	})
}

// Close releases all slots, including those that were granted but not yet counted.
func TestCloseReleasesAllSlots(t *testing.T) {
	c, slots := newFullLimiter(0, 2)
	slots[0].Request(1)
	slots[1].Request(1)
	c.release(1)
	for _, each := range slots {
		each.Close()
	}
	if c.used != maxConns-1 || c.priority.Len()+c.regular.Len() > 0 {
		t.Errorf("%d places are in use, and %d wait; want %d and none", c.used, c.priority.Len()+c.regular.Len(), maxConns-1)
	}
}

// A Client with many requests to a saturated host does not delay the first request of another Client.
func TestOneOfManyWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newFullLimiter(0, 0)
		var order []string
		enter := func(name string, client *Client, ctx context.Context) {
			go func() {
				if client.acquireSlot(ctx, c) == nil {
					order = append(order, name)
				}
			}()
			synctest.Wait()
		}
		many, one := &Client{limiterGate: make(chan struct{}, 1)}, &Client{limiterGate: make(chan struct{}, 1)}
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
	h := &hostLimiters{usual: connLimiter{window: limit.NewWindow(firstConns, maxConns, func(bool) {})}}
	slots := newCallers(h, 1+firstConns/4)
	for slots[0].Request(maxSlotsPerGrant) && slots[0].Count() < maxConns {
		continue
	}
	for i, other := range slots[1:] {
		if !other.Request(4) {
			t.Fatalf("want a slot for caller %d, got none beside the %d of the first", i+1, slots[0].Count())
		}
	}
	if newReservedSlots(h, nil).Request(1) {
		t.Errorf("want at most %d slots in use, got %d", firstConns, h.usual.used)
	}
}

// A caller whose request has timed out leaves its slots to the healthy callers, and has only those of the retries.
func TestCallerMovesToTheRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHostLimiters()
		callers := newCallers(h, 12)
		var turns []*limit.Turn
		for _, slots := range callers {
			slots.Request(4)
			turns = append(turns, h.usual.window.Track(limit.WithTimeout(t.Context(), time.Second, nil), slots.history))
		}
		time.Sleep(time.Second)
		for i, slots := range callers {
			turns[i].End(false)
			slots.Share(0)
		}
		if size := h.retries.window.Size(); h.usual.used != 0 || h.retries.used != size {
			t.Errorf("want no usual slot in use and %d for retries, got %d and %d", size, h.usual.used, h.retries.used)
		}
		if size := h.usual.window.Size(); size != firstConns {
			t.Errorf("want %d slots for the next healthy callers, got %d", firstConns, size)
		}
	})
}

// A probe goes to a caller without slots, also if it still had one when it asked.
func TestProbeGoesToACallerWithoutSlots(t *testing.T) {
	c, slots := newFullLimiter(2, 2)
	healthy, hanging := slots[0], slots[1]
	for _, caller := range []*ReservedSlots{healthy, hanging, hanging, healthy} {
		caller.Request(1)
	}
	healthy.Keep(0)
	hanging.tryCollect()
	hanging.Request(1)
	if c.grantNewest(true); !healthy.tryCollect() || hanging.tryCollect() {
		t.Errorf("want 1 slot for the healthy caller and 2 for the other, got %d and %d", healthy.Count(), hanging.Count())
	}
}

// A healthy caller that arrives among 120 whose first requests hang waits for seconds, and not for their timeout.
func TestCallerAmongHangingOnesWaitsForSeconds(t *testing.T) {
	const hanging = 120
	for _, place := range []int{firstConns, hanging - 20, hanging} {
		synctest.Test(t, func(t *testing.T) {
			c, began := &newHostLimiters().usual, time.Now()
			waited := make(chan time.Duration, 1)
			ctx := limit.WithTimeout(t.Context(), time.Minute, nil)
			defer ctx.Cancel()
			for i := range hanging + 1 {
				go func() {
					if err := c.acquire(ctx, firstLead); i == place {
						waited <- time.Since(began)
					} else if err == nil {
						c.window.Track(ctx, nil)
					}
				}()
				synctest.Wait()
			}
			if got := <-waited; got > 6*time.Second {
				t.Errorf("after %d hanging callers, want a slot within 6s, got %s", place, got)
			}
		})
	}
}

// A request that waits for its login holds no slot at the receiver.
func TestLoginHoldsNoSlot(t *testing.T) {
	var p atomic.Pointer[Client]
	used := make(chan int, 2)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		c := &p.Load().limiters().usual
		c.mu.Lock()
		defer c.mu.Unlock()
		used <- c.used
		fmt.Fprint(w, `{"access_token": "mock"}`)
	}))
	defer s.Close()
	p.Store(open(t, s.URL, fmt.Sprintf(`, "auth": {"type": "login", "url": %q, "token": "data.access_token"}`, s.URL), egress.Network{}))
	if _, err := p.Load().Post(t.Context(), Message{ID: "1"}); err != nil {
		t.Fatal(err)
	}
	if atLogin, atMessage := <-used, <-used; atLogin != 0 || atMessage != 1 {
		t.Errorf("want no slot in use for the login and 1 for the message, got %d and %d", atLogin, atMessage)
	}
}

// The TLS handshake of a delivery doesn't wait until the node has CPU time for new work, which a storm of reconnects
// can put off for minutes.
func TestDeliveryGoesBeforeStarts(t *testing.T) {
	ctx, cancel := context.WithTimeout(limit.WithBrake(t.Context(), &limit.Brake{}), long.Timeout())
	defer cancel()
	var busy sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		busy.Add(1)
		go limit.FindProcessor(ctx).Run(ctx, func() { busy.Done(); <-ctx.Done() })
	}
	busy.Wait()
	s := httptest.NewTLSServer(http.NotFoundHandler())
	defer s.Close()
	if _, err := open(t, s.URL, `, "tls": {"insecure_skip_verify": true}`, egress.Network{}).Post(ctx, Message{ID: "1"}); err != nil {
		t.Errorf("want a response, got %v", err)
	}
}
