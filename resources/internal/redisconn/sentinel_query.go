package redisconn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptrace"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/resources/internal/fence"
)

const (
	sentinelPollInterval   = 250 * time.Millisecond
	sentinelRedialDelay    = time.Second
	sentinelSubscribeDelay = 10 * time.Second // after a subscription has failed; polling continues meanwhile
	sentinelSilenceLimit   = 10 * time.Minute // a subscription is renewed after this silence, in case it is half-open
)

// sentinelAnswer is what a sentinel says about the master. All but the address needs permission for SENTINEL MASTER.
type sentinelAnswer struct {
	master    string // host:port
	epoch     uint64 // the configuration epoch, which each failover raises
	hasEpoch  bool
	promoting bool // a failover has begun, but master is still the old one
}

// followSentinel queries the sentinel of v until ctx ends: regularly, on request, and after each announcement.
func (w *sentinelWatcher) followSentinel(ctx context.Context, v *sentinelView) {
	for ctx.Err() == nil {
		askedAt, err := w.pollSentinel(ctx, v)
		if ctx.Err() == nil {
			w.recordAnswer(v, askedAt, sentinelAnswer{}, err)
			v.awaitRequest(ctx, sentinelRedialDelay)
		}
	}
}

// pollSentinel connects to the sentinel of v and records its answers until one fails. It returns when the failed
// attempt began, and its error.
func (w *sentinelWatcher) pollSentinel(ctx context.Context, v *sentinelView) (askedAt time.Time, err error) {
	var listening sync.WaitGroup
	defer listening.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	askedAt = time.Now()
	conn, err := w.dialSentinel(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		DNSStart: func(httptrace.DNSStartInfo) { v.isResolving.Store(true) },
		DNSDone:  func(httptrace.DNSDoneInfo) { v.isResolving.Store(false) },
	}), v.addr)
	if err != nil {
		return askedAt, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	listening.Go(func() {
		for ctx.Err() == nil {
			w.listenToSentinel(ctx, v)
			_ = fence.Wait(ctx, sentinelSubscribeDelay)
		}
	})
	for answer := (sentinelAnswer{hasEpoch: true}); ; askedAt = time.Now() {
		if answer, err = querySentinel(conn, w.target.Sentinel.Master, answer.hasEpoch); err != nil {
			return askedAt, fmt.Errorf("query sentinel %s: %w", v.addr, err)
		}
		w.recordAnswer(v, askedAt, answer, nil)
		v.awaitRequest(ctx, sentinelPollInterval)
	}
}

// listenToSentinel requests a query whenever the sentinel of v announces a new master, until the connection fails. The
// sentinel that leads a failover publishes +promoted-slave at once, and +switch-master only when all replicas follow.
func (w *sentinelWatcher) listenToSentinel(ctx context.Context, v *sentinelView) {
	conn, err := w.dialSentinel(ctx, v.addr)
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	err = errors.Join(conn.Send("SUBSCRIBE", "+switch-master"), conn.Send("SUBSCRIBE", "+promoted-slave"), conn.Flush())
	for err == nil || Code(err) != "" { // one channel may be forbidden
		if _, err = conn.ReceiveWithTimeout(sentinelSilenceLimit); err == nil {
			v.requestQuery()
		}
	}
}

func (w *sentinelWatcher) dialSentinel(ctx context.Context, addr string) (*Conn, error) {
	s := &w.target.Sentinel
	return w.dialer.connect(ctx, &w.target, dialParams{addr: addr, user: s.Username, password: s.Password, dialTimeout: w.timeout, ioTimeout: w.timeout})
}

// querySentinel asks for the address of the master called name, and for its state if withState is set. The state is
// read first, so that a new epoch is never paired with an old address.
func querySentinel(conn *Conn, name string, withState bool) (a sentinelAnswer, err error) {
	var state map[string]string
	if withState {
		_ = conn.Send("SENTINEL", "master", name) // if this fails, so does Flush
	}
	if err := errors.Join(conn.Send("SENTINEL", "get-master-addr-by-name", name), conn.Flush()); err != nil {
		return a, err
	}
	if withState {
		state, _ = redis.StringMap(conn.Receive()) // a refusal only leaves the state unknown
		if err := conn.Err(); err != nil {
			return a, err
		}
	}
	if a.master, err = parseMasterAddr(conn.Receive()); err != nil {
		return a, err
	}
	a.epoch, err = strconv.ParseUint(state["config-epoch"], 10, 64)
	a.hasEpoch = err == nil
	a.promoting = strings.Contains(state["flags"], "failover_in_progress") && net.JoinHostPort(state["ip"], state["port"]) == a.master
	return a, nil
}

// parseMasterAddr parses a sentinel's reply into the host:port of the master.
func parseMasterAddr(reply any, err error) (string, error) {
	at, err := redis.Strings(reply, err)
	switch {
	case errors.Is(err, redis.ErrNil):
		return "", errors.New("the sentinel knows no such master; see sentinel.master")
	case err != nil:
		return "", err
	case len(at) != 2:
		return "", fmt.Errorf("the reply has %d values instead of host and port", len(at))
	}
	addr, ok := joinAddress(at[0], at[1])
	if !ok {
		return "", fmt.Errorf("the reply is %.64q instead of host and port", at)
	}
	return addr, nil
}
