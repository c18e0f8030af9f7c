package redisconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/resources/internal/fence"
)

const (
	memberRefreshInterval = 30 * time.Second
	failedMemberTTL       = time.Minute // how long a member that has failed is tried last
	maxMembers            = 4096

	// How long the result of a query is reused.
	mastersTTL    = time.Second
	refusalTTL    = 5 * time.Second
	standaloneTTL = time.Minute
)

// clusterWatcher finds out whether a server belongs to a cluster, and remembers the members. It uses a connection of
// its own, so that it neither delays nor disturbs the others.
type clusterWatcher struct {
	*lifetime
	dialer *Dialer
	target Target

	queryLock  chan struct{} // protects the fields of this group
	conn       *Conn         // kept open only between calls of Masters
	validUntil time.Time
	standalone bool
	masters    []string
	err        error

	mu       sync.Mutex
	members  []string
	failedAt map[string]time.Time
}

func (d *Dialer) clusterWatcherOf(t *Target) *clusterWatcher {
	return d.clusters.ensureWatcher(t, func(l *lifetime) *clusterWatcher {
		w := &clusterWatcher{lifetime: l, dialer: d, target: *t, queryLock: make(chan struct{}, 1), failedAt: map[string]time.Time{}}
		l.run = w.refreshMembers
		return w
	})
}

// Masters returns the sorted addresses of the cluster's masters that have slots, or nil if t is not a cluster. The
// result may be a second old, so frequent calls are cheap. It is an error if network.ports excludes a master.
func (d *Dialer) Masters(ctx context.Context, t *Target) ([]string, error) {
	if t.Sentinel.Master != "" {
		return nil, nil
	}
	w := d.clusterWatcherOf(t)
	defer w.retain()()
	masters, err := w.loadMasters(ctx, true)
	if i := slices.IndexFunc(masters, t.excludesPort); i >= 0 {
		return nil, fmt.Errorf("the port of the master %s is not among network.ports; add it there", masters[i])
	}
	return masters, err
}

// excludesPort reports whether network.ports forbids the port of addr.
func (t *Target) excludesPort(addr string) bool {
	_, port, _ := net.SplitHostPort(addr)
	network := t.Network.toEgressRules()
	return network.CheckPort("", port) != nil
}

// refreshMembers keeps the members up to date until ctx ends. It queries a standalone server only once.
func (w *clusterWatcher) refreshMembers(ctx context.Context) {
	for ctx.Err() == nil {
		if masters, err := w.loadMasters(ctx, false); masters == nil && err == nil {
			<-ctx.Done()
		}
		_ = fence.Wait(ctx, memberRefreshInterval)
	}
	w.queryLock <- struct{}{}
	w.closeConn()
	<-w.queryLock
}

// loadMasters returns the result of the last query, after repeating the query if it has expired.
func (w *clusterWatcher) loadMasters(ctx context.Context, keepConn bool) ([]string, error) {
	select {
	case w.queryLock <- struct{}{}:
		defer func() { <-w.queryLock }()
	case <-ctx.Done():
		return nil, fence.Cause(ctx)
	}
	if time.Now().Before(w.validUntil) {
		return slices.Clone(w.masters), w.err
	}
	reused := w.conn != nil
	masters, err := w.queryMasters(ctx)
	if err != nil && reused { // another member may answer
		w.closeConn()
		masters, err = w.queryMasters(ctx)
	}
	if !keepConn || masters == nil || ctx.Err() != nil {
		w.closeConn()
	}
	if ctx.Err() != nil {
		return nil, fence.Cause(ctx)
	}
	ttl := mastersTTL
	if w.standalone = masters == nil && (err == nil || w.standalone); w.standalone {
		ttl, err = standaloneTTL, nil
		w.mu.Lock()
		w.members = nil // of a cluster that the server has left
		w.mu.Unlock()
	} else if Code(err) != "" {
		ttl = refusalTTL
	}
	w.masters, w.err, w.validUntil = masters, err, time.Now().Add(ttl)
	return slices.Clone(masters), err
}

func (w *clusterWatcher) closeConn() {
	if w.conn != nil {
		_ = w.conn.Close()
		w.conn = nil
	}
}

// queryMasters asks any member for the masters, and records all members. HELLO needs no permission, so it identifies a
// cluster even if CLUSTER is forbidden; servers before Redis 6 lack it. The caller holds queryLock.
func (w *clusterWatcher) queryMasters(ctx context.Context) (masters []string, err error) {
	if w.conn == nil {
		if w.conn, err = w.dialAnyMember(ctx, time.Duration(w.target.DialTimeout)); err != nil {
			return nil, err
		}
	}
	conn := w.conn
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	hello, _ := redis.Values(conn.Do("HELLO", 2)) // a refusal only leaves the mode unknown
	if err := conn.Err(); err != nil {
		return nil, fmt.Errorf("send HELLO to %s: %w", conn.Addr, err)
	}
	var server struct {
		Mode string `redis:"mode"`
	}
	if redis.ScanStruct(hello, &server) == nil && server.Mode == "standalone" {
		return nil, nil
	}
	conn.SetLimits(Limits{String: defaultLimits.String, Reply: 16 << 20}) // each slot may be a range of its own
	reply, err := conn.Do("CLUSTER", "SLOTS")
	if code := Code(err); server.Mode != "cluster" && (code == "ERR" || code == "NOPERM") {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("send CLUSTER SLOTS to %s: %w", conn.Addr, err)
	}
	masters, members, err := parseSlots(reply, conn.Addr)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil { // such as a member that has left the cluster
		w.failedAt[conn.Addr] = time.Now()
		return nil, fmt.Errorf("read CLUSTER SLOTS of %s: %w", conn.Addr, err)
	}
	w.members = members
	return masters, nil
}

// parseSlots returns the sorted addresses in the reply to CLUSTER SLOTS. from is the address of the server that replied.
func parseSlots(reply any, from string) (masters, members []string, err error) {
	isMaster := map[string]bool{}
	fromHost, _, _ := net.SplitHostPort(from)
	ranges, _ := reply.([]any)
	for _, one := range ranges {
		fields, _ := one.([]any) // first slot, last slot, master, replicas
		for i := 2; i < len(fields); i++ {
			var host string
			var port int
			node, _ := fields[i].([]any)
			_, err := redis.Scan(node, &host, &port)
			addr, ok := joinAddress(cmp.Or(host, fromHost), strconv.Itoa(port)) // no host means that of the server
			if err != nil || !ok {
				return nil, nil, errors.New("a node has no valid host and port")
			}
			isMaster[addr] = isMaster[addr] || i == 2
		}
	}
	if n := len(isMaster); n == 0 || n > maxMembers {
		return nil, nil, fmt.Errorf("%d nodes have slots; expected 1 to %d", n, maxMembers)
	}
	members = slices.Sorted(maps.Keys(isMaster))
	return slices.DeleteFunc(slices.Clone(members), func(addr string) bool { return !isMaster[addr] }), members, nil
}

// addMember records the target of a redirect, which is all that a user without permission for CLUSTER SLOTS learns.
func (w *clusterWatcher) addMember(addr string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.members) < maxMembers && !slices.Contains(w.members, addr) {
		w.members = append(w.members, addr)
	}
}

// dialAnyMember connects to the server in the URL, or else to another member. It tries those that have recently failed
// last. If all fail, it returns the error of the server in the URL.
func (w *clusterWatcher) dialAnyMember(ctx context.Context, ioTimeout time.Duration) (_ *Conn, failed error) {
	named := w.target.address()
	w.mu.Lock()
	addrs := slices.DeleteFunc(slices.Clone(w.members), func(addr string) bool { return addr == named || w.target.excludesPort(addr) })
	addrs = slices.Insert(addrs, 0, named)
	maps.DeleteFunc(w.failedAt, func(_ string, at time.Time) bool { return time.Since(at) > failedMemberTTL })
	slices.SortStableFunc(addrs, func(a, b string) int { return w.failedAt[a].Compare(w.failedAt[b]) })
	w.mu.Unlock()
	for _, addr := range addrs {
		params := w.target.paramsFor(addr, ioTimeout)
		params.ping = len(addrs) > 1
		conn, err := w.dialer.connect(ctx, &w.target, params)
		if err == nil || len(addrs) == 1 || addr == named && IsLogin(err) || errors.Is(ctx.Err(), context.Canceled) {
			return conn, err
		}
		w.mu.Lock()
		w.failedAt[addr] = time.Now()
		w.mu.Unlock()
		if ctx.Err() != nil {
			return nil, err
		}
		if addr == named {
			failed = fmt.Errorf("%w; no other member of the cluster can be reached either", err)
		}
	}
	return nil, failed
}
