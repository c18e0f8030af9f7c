package redisconn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/resources"
)

// hasty is how long each sentinel may take at first, so that a dead machine holds up little. If none has named the
// master by then, the slow ones are asked again with all of dial_timeout.
const hasty = 500 * time.Millisecond

// dialMaster asks the sentinels, one after the other, where the master is. It believes the first one whose master
// answers and says that it is one: a sentinel may not know yet of a failover. The one that was right last is asked
// first.
func (d *Dialer) dialMaster(ctx context.Context, t *Target, answer time.Duration) (*Conn, error) {
	var failed error
	tried := map[string]bool{}
	limit := time.Duration(t.DialTimeout)
	addrs := d.sentinels.first(t.Sentinel.Addrs)
	for _, patience := range []time.Duration{min(hasty, limit), limit} {
		var slow []string
		for _, addr := range addrs {
			begun := time.Now()
			at, err := d.ask(ctx, t, withPort(addr, sentinelPort), patience)
			late := err != nil && time.Since(begun) >= patience && patience < limit
			if err == nil && !tried[at] {
				tried[at] = true
				var conn *Conn
				if conn, err = d.dialAsMaster(ctx, t, at, answer); err == nil {
					d.sentinels.note(addr)
					return conn, nil
				}
			}
			if ctx.Err() != nil {
				return nil, resources.Cause(ctx)
			}
			if late {
				slow = append(slow, addr)
			} else {
				failed = errors.Join(failed, err)
			}
		}
		addrs = slow
	}
	return nil, fmt.Errorf("find the master %q by its sentinels: %w", t.Sentinel.Master, failed)
}

// recent knows when sentinels were right last. The zero value knows none.
type recent struct {
	mu sync.Mutex
	at map[string]time.Time
}

func (r *recent) note(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.at == nil {
		r.at = map[string]time.Time{}
	}
	r.at[addr] = time.Now()
}

// first returns the addresses with that in front which was right last. The others keep their order.
func (r *recent) first(addrs []string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	best := 0
	for i, addr := range addrs {
		if r.at[addr].After(r.at[addrs[best]]) {
			best = i
		}
	}
	return slices.Insert(slices.Delete(slices.Clone(addrs), best, best+1), 0, addrs[best])
}

func (d *Dialer) ask(ctx context.Context, t *Target, addr string, patience time.Duration) (string, error) {
	conn, err := d.connect(ctx, t, login{
		addr: addr, user: t.Sentinel.Username, password: t.Sentinel.Password, limit: patience, answer: patience,
	})
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	at, err := masterIn(conn.Do("SENTINEL", "get-master-addr-by-name", t.Sentinel.Master))
	if err != nil {
		return "", fmt.Errorf("ask %s: %w", addr, err)
	}
	return at, nil
}

// masterIn reads the answer of a sentinel: host and port of the master.
func masterIn(reply any, err error) (string, error) {
	at, err := redis.Strings(reply, err)
	switch {
	case errors.Is(err, redis.ErrNil):
		return "", errors.New("it knows no such master; see sentinel.master")
	case err != nil:
		return "", err
	case len(at) != 2:
		return "", fmt.Errorf("it answered %d words instead of host and port", len(at))
	}
	addr, ok := joinAddress(at[0], at[1])
	if !ok {
		return "", fmt.Errorf("it answered %.64q instead of host and port", at)
	}
	return addr, nil
}

// dialAsMaster connects to a server that must be a master.
func (d *Dialer) dialAsMaster(ctx context.Context, t *Target, addr string, answer time.Duration) (*Conn, error) {
	c, err := d.DialAt(ctx, t, addr, answer)
	if err != nil {
		return nil, err
	}
	role, err := redis.Values(c.Do("ROLE"))
	if err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("ask %s for its role: %w", c.Addr, err)
	}
	var name string
	if _, err := redis.Scan(role, &name); err != nil || name != "master" {
		_ = c.Close()
		return nil, fmt.Errorf("connect to %s: a sentinel calls it the master, and it calls itself %q", c.Addr, name)
	}
	return c, nil
}
