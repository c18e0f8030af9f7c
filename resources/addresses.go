package resources

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"os"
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

// addressSet has the addresses of a list of URLs, which the egress guard blocks. Only dials refresh them, so an idle
// node looks nothing up.
type addressSet struct {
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
	running  sync.Mutex
	ports    map[string][]uint16     // by host
	resolved map[string][]netip.Addr // by host; the last successful lookup
	own      []netip.Addr            // of this machine
	failing  map[string]bool         // the subjects whose failure has been logged
}

// newAddressSet returns a set without URLs. Call close after the last dial.
func newAddressSet(log *slog.Logger) *addressSet {
	a := &addressSet{
		lookUp: net.DefaultResolver.LookupNetIP, listInterfaces: net.InterfaceAddrs, log: log,
		resolved: map[string][]netip.Addr{}, failing: map[string]bool{},
	}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	a.blocked.Store(new([]netip.AddrPort))
	return a
}

// newEtcdAddresses returns the addresses of the store's endpoints, and of the client and peer URLs in etcd's member
// list. store is nil with the in-memory store.
func newEtcdAddresses(store *lease.Store, log *slog.Logger) *addressSet {
	a := newAddressSet(log)
	if store != nil {
		a.listURLs = func(ctx context.Context) ([]string, error) {
			listed, err := store.MemberURLs(ctx)
			return append(store.Endpoints(), listed...), err
		}
	}
	return a
}

// nodeAddresses has the addresses of the nodes' APIs.
type nodeAddresses struct {
	*addressSet
	listAPIs func() []string

	updating sync.Mutex
	covered  []string // the result of listAPIs at the last update
}

func newNodeAddresses(listAPIs func() []string, log *slog.Logger) *nodeAddresses {
	a := &nodeAddresses{addressSet: newAddressSet(log), listAPIs: listAPIs}
	hostname, _ := os.Hostname() // a node on all addresses advertises it, although it may not resolve
	a.listURLs = func(context.Context) (urls []string, _ error) {
		for _, api := range listAPIs() {
			if port, isHere := strings.CutPrefix(api, hostname+":"); isHere {
				api = "127.0.0.1:" + port
			}
			urls = append(urls, api)
		}
		return urls, nil
	}
	return a
}

// withPort returns the addresses to block for a dial to port. Nearly all dials have no node's port, and cause no
// lookup. The others wait until the addresses of a node that has just joined are known.
func (a *nodeAddresses) withPort(port uint16) []netip.AddrPort {
	apis, suffix := a.listAPIs(), ":"+strconv.Itoa(int(port))
	if !slices.ContainsFunc(apis, func(api string) bool { return strings.HasSuffix(api, suffix) }) {
		return nil
	}
	a.updating.Lock()
	if !slices.Equal(apis, a.covered) {
		a.refresh(a.ctx)
		a.covered = apis
	}
	a.updating.Unlock()
	return a.current()
}

// close cancels a running refresh and waits for it.
func (a *addressSet) close() {
	a.mu.Lock()
	a.cancel()
	a.mu.Unlock()
	a.work.Wait()
}

// current returns the addresses to block. It waits for the whole first refresh, and up to refreshWait for later ones.
func (a *addressSet) current() []netip.AddrPort {
	if ready := a.startRefresh(); ready != nil {
		<-ready
	}
	return *a.blocked.Load()
}

// startRefresh starts a refresh in the background if one is due. It returns a.ready, which is nil before the first.
func (a *addressSet) startRefresh() <-chan struct{} {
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
func (a *addressSet) refresh(ctx context.Context) {
	a.running.Lock()
	defer a.running.Unlock()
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
func (a *addressSet) readOwnAddresses() {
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

// publish computes the addresses to block. A server on this machine may listen on all of the machine's addresses. One
// that advertises 0.0.0.0 may be on any of the known hosts.
func (a *addressSet) publish() {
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
func (a *addressSet) logFirstFailure(subject string, err error) {
	if err == nil {
		delete(a.failing, subject)
	} else if !a.failing[subject] && a.ctx.Err() == nil {
		a.failing[subject] = true
		a.log.Warn("the egress guard can't look up some addresses of etcd or of nodes, and blocks those that it knows", "lookup", subject, "err", err)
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
