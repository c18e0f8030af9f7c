package redisconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// masterTenure is the time during which the sentinels name one server as the master.
type masterTenure struct {
	watcher     *sentinelWatcher
	ctx         context.Context // ends with the tenure; its cause names the new master
	end         context.CancelCauseFunc
	confirmedAt time.Time // see Conn.ConfirmedAt; protected by watcher.mu
}

// dialMaster connects to the master that the best-informed sentinels name. If they disagree, it takes the first server
// that confirms its role. It never takes a server that the sentinels have replaced, because that one keeps its role for
// about ten seconds.
func (d *Dialer) dialMaster(ctx context.Context, t *Target, ioTimeout time.Duration) (*Conn, error) {
	w, since := d.sentinelWatcherOf(t), time.Now()
	defer w.retain()()
	waitCtx, cancel := limit.WithTimeout(ctx, time.Duration(t.DialTimeout), nil).FixDeadline()
	defer cancel()
	w.askSentinels(waitCtx, since)
	var tried []string
	var failed error
	// Only the sentinels' own timeouts limit the wait for the first master, because those exclude the DNS lookups.
	for waiting := ctx; ; waiting = waitCtx {
		var untried []string
		w.waitUntil(waiting, func() bool {
			untried = slices.DeleteFunc(w.rankMasters(), func(addr string) bool { return slices.Contains(tried, addr) })
			return len(untried) > 0 || !slices.ContainsFunc(w.views, func(v *sentinelView) bool { return v.askedAt.Before(since) })
		})
		if errors.Is(ctx.Err(), context.Canceled) {
			return nil, fence.Cause(ctx)
		}
		if len(untried) == 0 || ctx.Err() != nil {
			failed = errors.Join(fence.Cause(ctx), failed, w.joinErrors(since))
			return nil, fmt.Errorf("find the master %q by its sentinels: %w", t.Sentinel.Master, failed)
		}
		conn, err := d.dialAsMaster(ctx, t, untried[0], ioTimeout)
		if err == nil {
			if err = w.bindToTenure(conn, since); err == nil {
				return conn, nil
			}
			_ = conn.Close()
		}
		tried, failed = append(tried, untried[0]), errors.Join(failed, err)
	}
}

// dialAsMaster connects to addr and verifies with ROLE that the server is a master.
func (d *Dialer) dialAsMaster(ctx context.Context, t *Target, addr string, ioTimeout time.Duration) (*Conn, error) {
	c, err := d.connect(ctx, t, t.paramsFor(addr, ioTimeout))
	if err != nil {
		return nil, err
	}
	role, err := redis.Values(c.Do("ROLE"))
	if err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("query the role of %s: %w", c.Addr, err)
	}
	var name string
	if _, err := redis.Scan(role, &name); err != nil || name != "master" {
		_ = c.Close()
		return nil, fmt.Errorf("connect to %s: a sentinel named it as the master, but its role is %q", c.Addr, name)
	}
	return c, nil
}

// joinErrors returns the errors of the sentinels that have not answered since the given time.
func (w *sentinelWatcher) joinErrors(since time.Time) (err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, v := range w.views {
		switch {
		case v.err != nil || !v.askedAt.Before(since):
		case v.isResolving.Load():
			err = errors.Join(err, fmt.Errorf("query sentinel %s: no response to the DNS lookup", v.addr))
		default:
			err = errors.Join(err, fmt.Errorf("query sentinel %s: no response within %s (dial_timeout)", v.addr, w.timeout))
		}
		err = errors.Join(err, v.err)
	}
	return err
}

// bindToTenure makes conn fail when the tenure of its server ends, and keeps the watcher running until conn is closed.
// The sentinels named the server at namedAt; bindToTenure returns an error if they no longer do.
func (w *sentinelWatcher) bindToTenure(conn *Conn, namedAt time.Time) error {
	w.mu.Lock()
	if !slices.Contains(w.rankMasters(), conn.Addr) {
		w.mu.Unlock()
		return fmt.Errorf("connect to %s: the sentinels no longer name it as the master", conn.Addr)
	}
	if w.tenures[conn.Addr] == nil {
		ctx, end := context.WithCancelCause(context.Background())
		w.tenures[conn.Addr] = &masterTenure{watcher: w, ctx: ctx, end: end, confirmedAt: namedAt}
	}
	conn.tenure = w.tenures[conn.Addr]
	w.mu.Unlock()
	release, unbind := w.retain(), context.AfterFunc(conn.tenure.ctx, func() { _ = conn.wire.Close() })
	conn.release = new(sync.OnceFunc(func() { unbind(); release() }))
	return nil
}

// ConfirmMaster asks the sentinels whether the server is still the master, and waits for the outcome of a failover that
// has begun. After an error, the new master may lack what was last written to this one. ConfirmMaster returns nil if
// the connection was not made through sentinels, or if none of them can be reached. It is safe for concurrent use.
func (c *Conn) ConfirmMaster(ctx context.Context) error {
	if c.tenure == nil {
		return nil
	}
	w := c.tenure.watcher
	defer w.retain()() // another goroutine may close c
	w.askConnectedSentinels(ctx)
	w.waitUntil(ctx, func() bool { return c.tenure.ctx.Err() != nil || !w.isPromoting() })
	return cmp.Or(context.Cause(c.tenure.ctx), fence.Cause(ctx))
}

// ConfirmedAt returns when a sentinel last named the server as the master while no failover was known. It returns the
// zero time if the connection was not made through sentinels. It is safe for concurrent use.
func (c *Conn) ConfirmedAt() time.Time {
	if c.tenure == nil {
		return time.Time{}
	}
	c.tenure.watcher.mu.Lock()
	defer c.tenure.watcher.mu.Unlock()
	return c.tenure.confirmedAt
}
