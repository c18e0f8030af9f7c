package resources

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

const (
	addressMaxAge = 3 * time.Second        // a dial starts a refresh if the last one ended longer ago
	refreshWait   = 250 * time.Millisecond // how long dials wait for a refresh other than the first
	lookupTimeout = 2 * time.Second
)

// etcdAddresses has the addresses that the egress guard blocks: those of the store's endpoints, and of the client and
// peer URLs in etcd's member list. Only dials refresh them, so an idle node looks nothing up.
type etcdAddresses struct {
	listURLs       func(context.Context) ([]string, error) // after an error, returns the last known URLs
	lookUp         func(ctx context.Context, network, host string) ([]netip.Addr, error)
	listInterfaces func() ([]net.Addr, error)
	log            *slog.Logger

	ctx     context.Context // cancelled by close
	cancel  context.CancelFunc
	work    sync.WaitGroup
	blocked atomic.Pointer[[]netip.AddrPort]

	mu          sync.Mutex
	refreshing  bool
	refreshedAt time.Time
	ready       <-chan struct{} // closed when dials no longer wait for the latest refresh

	// Only the running refresh uses these fields.
	ports    map[string][]uint16     // by host
	resolved map[string][]netip.Addr // by host; the last successful lookup
	own      []netip.Addr            // of this machine
	failing  map[string]bool         // the subjects whose failure has been logged
}

// newEtcdAddresses returns the addresses of store, which is nil with the in-memory store. Call close after the last
// dial.
func newEtcdAddresses(store *lease.Store, log *slog.Logger) *etcdAddresses {
	a := &etcdAddresses{
		lookUp: net.DefaultResolver.LookupNetIP, listInterfaces: net.InterfaceAddrs, log: log,
		resolved: map[string][]netip.Addr{}, failing: map[string]bool{},
	}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	a.blocked.Store(new([]netip.AddrPort))
	if store != nil {
		a.listURLs = func(ctx context.Context) ([]string, error) {
			listed, err := store.MemberURLs(ctx)
			return append(store.Endpoints(), listed...), err
		}
	}
	return a
}

// close cancels a running refresh and waits for it.
func (a *etcdAddresses) close() {
	a.mu.Lock()
	a.cancel()
	a.mu.Unlock()
	a.work.Wait()
}

// current returns the addresses to block. It waits for the whole first refresh, and up to refreshWait for later ones.
func (a *etcdAddresses) current() []netip.AddrPort {
	if ready := a.startRefresh(); ready != nil {
		<-ready
	}
	return *a.blocked.Load()
}

// startRefresh starts a refresh in the background if one is due. It returns a.ready, which is nil before the first.
func (a *etcdAddresses) startRefresh() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.listURLs == nil || a.refreshing || time.Since(a.refreshedAt) < addressMaxAge || a.ctx.Err() != nil {
		return a.ready
	}
	waiting, endWait := context.WithCancel(a.ctx)
	if a.ready != nil {
		time.AfterFunc(refreshWait, endWait)
	}
	a.refreshing, a.ready = true, waiting.Done()
	a.work.Go(func() {
		defer endWait()
		a.refresh(a.ctx)
		a.mu.Lock()
		defer a.mu.Unlock()
		a.refreshing, a.refreshedAt = false, time.Now()
	})
	return a.ready
}

// refresh lists the URLs and resolves their hosts concurrently. It publishes each result as it arrives, so that a slow
// name delays no other. A step that fails keeps its previous result.
func (a *etcdAddresses) refresh(ctx context.Context) {
	urls, err := a.listURLs(ctx)
	a.logFirstFailure("the member list", err)
	a.ports = groupPortsByHost(urls)
	maps.DeleteFunc(a.resolved, func(host string, _ []netip.Addr) bool { return a.ports[host] == nil })
	a.readOwnAddresses()

	type lookup struct {
		host string
		ips  []netip.Addr
		err  error
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	results := make(chan lookup)
	for host := range a.ports {
		go func() {
			ips, err := a.lookUp(ctx, "ip", host)
			results <- lookup{host, ips, err}
		}()
	}
	for range a.ports {
		result := <-results
		if a.logFirstFailure(result.host, result.err); result.err == nil {
			a.resolved[result.host] = result.ips
		}
		a.publish()
	}
}

// readOwnAddresses updates a.own from the machine's network interfaces.
func (a *etcdAddresses) readOwnAddresses() {
	all, err := a.listInterfaces()
	if a.logFirstFailure("this machine's addresses", err); err != nil {
		return
	}
	a.own = []netip.Addr{netip.IPv6Loopback()} // for the guard, it stands for all loopback addresses
	for _, address := range all {
		if prefix, err := netip.ParsePrefix(address.String()); err == nil {
			a.own = append(a.own, prefix.Addr())
		}
	}
}

// publish computes the addresses to block. A member on this machine may listen on all of the machine's addresses. One
// that advertises 0.0.0.0 may be on any of the known hosts.
func (a *etcdAddresses) publish() {
	isUnspecified := func(ip netip.Addr) bool { return ip.Unmap().IsUnspecified() }
	isLocal := func(ip netip.Addr) bool {
		return ip.IsLoopback() || isUnspecified(ip) || slices.Contains(a.own, ip.Unmap().WithZone(""))
	}
	var all []netip.AddrPort
	for host, ips := range a.resolved {
		if slices.ContainsFunc(ips, isUnspecified) {
			ips = slices.Concat(slices.Collect(maps.Values(a.resolved))...)
		}
		if slices.ContainsFunc(ips, isLocal) {
			ips = slices.Concat(ips, a.own)
		}
		for _, ip := range ips {
			for _, port := range a.ports[host] {
				all = append(all, netip.AddrPortFrom(ip, port))
			}
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	a.blocked.Store(new(slices.Compact(all)))
}

// logFirstFailure logs err, unless it is nil or the previous lookup of subject has failed too.
func (a *etcdAddresses) logFirstFailure(subject string, err error) {
	if err == nil {
		delete(a.failing, subject)
	} else if !a.failing[subject] && a.ctx.Err() == nil {
		a.failing[subject] = true
		a.log.Warn("the egress guard can't look up some of etcd's addresses, and blocks those that it knows", "lookup", subject, "err", err)
	}
}

// groupPortsByHost returns the TCP ports of urls. The scheme defaults to http, and the port to that of the scheme.
func groupPortsByHost(urls []string) map[string][]uint16 {
	ports := map[string][]uint16{}
	for _, text := range urls {
		if text = strings.TrimSpace(text); !strings.Contains(text, "://") {
			text = "http://" + text
		}
		u, err := url.Parse(text)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" {
			continue // such as a Unix socket, which no resource can dial
		}
		if port, err := strconv.ParseUint(httpx.Port(u), 10, 16); err == nil {
			host := cmp.Or(u.Hostname(), "0.0.0.0")
			ports[host] = append(ports[host], uint16(port))
		}
	}
	return ports
}
