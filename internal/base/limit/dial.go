package limit

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptrace"
	"net/netip"
	"time"
)

// WithConnectTimeout is WithTimeout for making one connection with Dial. The time stands still during the DNS lookup,
// which the resolver limits: by default, it asks the second name server only after 5 s.
func WithConnectTimeout(ctx context.Context, length time.Duration, cause error) *Timeout {
	t := WithTimeout(ctx, length, cause)
	t.isForConnect = true
	return t
}

// Dial is d.DialContext under the Timeouts of ctx. If the innermost one is from WithConnectTimeout, it excludes the DNS
// lookup, and the name's addresses share its length. The others keep running. The error of a failed lookup, and the
// cause of a Timeout that expires during the lookup, say "DNS".
func Dial(ctx context.Context, d *net.Dialer, network, addr string) (net.Conn, error) {
	if _, err := netip.ParseAddrPort(addr); err == nil {
		return d.DialContext(ctx, network, addr)
	}
	c := &dialContext{timeout: findTimeout(ctx)}
	c.Context = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{DNSStart: c.beginLookup, DNSDone: c.endLookup})
	conn, err := d.DialContext(c, network, addr)
	if failed, ok := errors.AsType[*net.DNSError](err); ok {
		return nil, fmt.Errorf("DNS %w", failed) // its text begins with "lookup NAME"
	}
	if failed, ok := errors.AsType[net.Error](err); ok && failed.Timeout() && !c.deadline.IsZero() {
		return nil, c.timeout.cause
	}
	return conn, err
}

// dialContext is the context of one Dial. Package net calls beginLookup and endLookup on the goroutine of Dial.
type dialContext struct {
	context.Context
	timeout  *Timeout  // the innermost, or nil
	began    time.Time // when the lookup began
	deadline time.Time // zero unless several addresses share a connect timeout
}

func (c *dialContext) beginLookup(httptrace.DNSStartInfo) {
	c.began = time.Now()
	c.timeout.addLookups(1)
}

func (c *dialContext) endLookup(result httptrace.DNSDoneInfo) {
	c.timeout.addLookups(-1)
	if c.timeout == nil || !c.timeout.isForConnect || result.Err != nil {
		return
	}
	if turn := c.timeout.findTurn(); turn != nil { // its window would take the lookup for a late answer, and shrink
		turn.window.mu.Lock()
		turn.Timeout += time.Since(c.began)
		turn.window.mu.Unlock()
	}
	if len(result.Addrs) > 1 {
		c.deadline = time.Now().Add(c.timeout.length)
	}
}

// Deadline implements context.Context, except that its result may change when the lookup ends. Package net calls it
// before it tries an address, and without a deadline would let a dead address use up all the time.
func (c *dialContext) Deadline() (time.Time, bool) {
	if outer, ok := c.Context.Deadline(); c.deadline.IsZero() || ok && outer.Before(c.deadline) {
		return outer, ok
	}
	return c.deadline, true
}

// addLookups begins or ends a DNS lookup under t and its ancestors. t may be nil.
func (t *Timeout) addLookups(n int) {
	for ; t != nil; t = t.outer {
		t.mu.Lock()
		t.lookups += n
		if t.isForConnect {
			t.addOwnPauses(n)
		}
		t.mu.Unlock()
	}
}
