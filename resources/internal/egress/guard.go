// Package egress decides which addresses a resource may reach, and secures its connections with TLS.
package egress

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"syscall"
	"time"

	"code.dny.dev/ssrf"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/tcp"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// Guard is the egress guard, which decides which addresses a node may connect to on behalf of resources. It checks the
// resolved address at dial time, so DNS rebinding cannot bypass it. It refuses loopback, link-local, metadata and
// private addresses, and all others that the IANA registries exclude from the public internet. Any port is allowed.
// Only the operator can allow more.
//
// The zero value is the strictest. A Guard is safe for concurrent use and must not be modified after its first use.
type Guard struct {
	AllowLoopback bool // --egress-allow-loopback
	AllowPrivate  bool // --egress-allow-private
	// Store, if not nil, returns the current addresses of drm's own store, which are always refused. A loopback address
	// stands for all loopback addresses with that port.
	Store func() []netip.AddrPort
	// Nodes, if not nil, is like Store for the nodes' APIs. It may omit those with another port.
	Nodes func(port uint16) []netip.AddrPort
	// Descriptors is the number of open file descriptors at which resources are refused new connections. The remainder
	// is reserved for the store and the node's own port. Zero means no limit.
	Descriptors int
	// FreeDescriptors, if not nil, closes connections that nobody needs. Connect calls it when descriptors are short.
	FreeDescriptors func()
	Meter           metrics.Meter
}

// BlockedError is the error for an address that the Guard refused.
type BlockedError struct {
	Address string
	Reason  string // one of BlockReasons
}

// Error returns the refused address, the reason, and the flag that would allow the address, if any.
func (e *BlockedError) Error() string {
	text := fmt.Sprintf("connect to %s: refused, the address is %s", e.Address, blockDescriptions[e.Reason])
	switch e.Reason {
	case metrics.BlockLoopback:
		return text + "; start the node with --egress-allow-loopback to allow it"
	case metrics.BlockPrivate:
		return text + "; start the node with --egress-allow-private to allow it"
	case metrics.BlockNode:
		return text + "; no flag allows it: to publish events, use the sink event"
	case metrics.BlockSpec:
		return text
	}
	return text + "; no flag allows it"
}

// NotHere reports whether a flag would allow the address, so that the resource might work on another node. See
// cluster.IsNotHere.
func (e *BlockedError) NotHere() bool {
	return e.Reason == metrics.BlockLoopback || e.Reason == metrics.BlockPrivate
}

var blockDescriptions = map[string]string{
	metrics.BlockLoopback:  "a loopback address of this machine",
	metrics.BlockLinkLocal: "link-local, where clouds keep their credentials",
	metrics.BlockMetadata:  "a metadata service, where clouds keep their credentials",
	metrics.BlockPrivate:   "in a private network",
	metrics.BlockStore:     "that of drm's own etcd",
	metrics.BlockNode:      "that of a drm node's API",
	metrics.BlockSpecial:   "reserved (not on the public internet)",
	metrics.BlockSpec:      "excluded by the resource's own spec (network.allow_cidrs, network.deny_cidrs)",
}

// The address ranges that the Guard distinguishes. Flags can allow loopbacks and privates, but never metadata.
var (
	loopbacks = mustParsePrefixes("127.0.0.0/8", "::1/128")
	privates  = mustParsePrefixes("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")
	// Link-local and reserved addresses are never allowed either, so only the best known of them are listed.
	metadata = mustParsePrefixes(
		"169.254.169.254/32", "169.254.170.2/32", "fd00:ec2::254/128", "fd00:ec2::23/128", // AWS; the first also elsewhere
		"168.63.129.16/32", "fd20:ce::254/128", "fd00:c1::a9fe:a9fe/128", // Azure, Google, Oracle
		"100.100.100.200/32", "fd00:100::100:200/128", "100.96.0.96/32", // Alibaba twice, Volcengine
		"fd00:a9fe:a9fe::1/128", "fd00:42::42/128") // Akamai, Scaleway
	nat64  = netip.MustParsePrefix("64:ff9b::/96")
	public = ssrf.New(ssrf.WithAnyPort())
)

func mustParsePrefixes(texts ...string) []netip.Prefix {
	list := make([]netip.Prefix, len(texts))
	for i, s := range texts {
		list[i] = netip.MustParsePrefix(s)
	}
	return list
}

// Dialer returns a dialer that enforces the guard, and the CIDR lists of a spec's network settings. TCP keepalive is
// disabled, because long-lived connections use the heartbeats of their own protocol.
func (g *Guard) Dialer(n Network) *net.Dialer {
	control := func(network, address string, socket syscall.RawConn) error {
		if err := g.checkAddress(network, address, &n); err != nil {
			return err
		}
		return g.checkDescriptors(socket)
	}
	return &net.Dialer{Control: control, KeepAlive: -1}
}

// checkAddress returns an error if the guard or n forbids the resolved address. The dialer calls it after creating the
// socket and before connecting.
func (g *Guard) checkAddress(network, address string, n *Network) error {
	addr, err := netip.ParseAddrPort(address)
	if err != nil || network != "tcp4" && network != "tcp6" {
		return fmt.Errorf("connect to %s: refused, only TCP to an address and port is allowed", address)
	}
	reason := g.blockReason(addr)
	if reason == "" && n.excludes(effectiveAddr(addr.Addr())) {
		reason = metrics.BlockSpec
	}
	if reason == "" {
		return nil
	}
	g.Meter.Block(reason)
	return &BlockedError{Address: address, Reason: reason}
}

// checkDescriptors returns an error if socket uses one of the reserved descriptors. The system assigns the lowest free
// number, so the socket's number indicates how many descriptors are in use.
func (g *Guard) checkDescriptors(socket syscall.RawConn) error {
	if g.Descriptors == 0 {
		return nil
	}
	inUse := 0
	if err := socket.Control(func(fd uintptr) { inUse = int(fd) }); err != nil || inUse < g.Descriptors {
		return err
	}
	return fmt.Errorf("connect: refused, the %d descriptors that this node has for resources are in use; "+
		"raise its limit of open files (LimitNOFILE, ulimit -n) or lower its --capacity%.0w", g.Descriptors, syscall.EMFILE)
}

// effectiveAddr returns the address that a connection to addr reaches. It extracts the IPv4 address from an IPv4-mapped
// (::ffff:0:0/96) or NAT64 (64:ff9b::/96) address.
func effectiveAddr(addr netip.Addr) netip.Addr {
	addr = addr.WithZone("").Unmap()
	if nat64.Contains(addr) {
		b := addr.As16()
		addr = netip.AddrFrom4([4]byte(b[12:]))
	}
	return addr
}

// blockReason returns the Block constant for which an address is refused, or "" if it is allowed. 6to4 addresses
// (2002::/16) are refused whatever address they embed.
func (g *Guard) blockReason(to netip.AddrPort) string {
	addr := effectiveAddr(to.Addr())
	switch {
	case g.Store != nil && reachesAny(addr, to.Port(), g.Store()):
		return metrics.BlockStore
	case g.Nodes != nil && reachesAny(addr, to.Port(), g.Nodes(to.Port())):
		return metrics.BlockNode
	case inAnyPrefix(addr, metadata):
		return metrics.BlockMetadata
	case addr.IsLinkLocalUnicast():
		return metrics.BlockLinkLocal
	case inAnyPrefix(addr, loopbacks) || addr.IsUnspecified(): // 0.0.0.0 reaches the local machine
		return reasonUnless(g.AllowLoopback, metrics.BlockLoopback)
	case inAnyPrefix(addr, privates):
		return reasonUnless(g.AllowPrivate, metrics.BlockPrivate)
	case public.SafeAddr(addr) != nil:
		return metrics.BlockSpecial
	}
	return ""
}

// reachesAny reports whether addr and port reach one of servers.
func reachesAny(addr netip.Addr, port uint16, servers []netip.AddrPort) bool {
	return slices.ContainsFunc(servers, func(s netip.AddrPort) bool {
		own := effectiveAddr(s.Addr())
		local := own.IsLoopback() || own.IsUnspecified()
		return s.Port() == port && (own == addr || local && (addr.IsLoopback() || addr.IsUnspecified()))
	})
}

func inAnyPrefix(addr netip.Addr, ranges []netip.Prefix) bool {
	for _, p := range ranges {
		if p.Contains(addr) {
			return true
		}
	}
	return false
}

// reasonUnless returns reason, or "" if allowed is true.
func reasonUnless(allowed bool, reason string) string {
	if allowed {
		return ""
	}
	return reason
}

// IsBlocked reports whether err wraps a *BlockedError.
func IsBlocked(err error) bool {
	var blocked *BlockedError
	return errors.As(err, &blocked)
}

// Network is the "network" field of a spec, shared by all kinds and sinks. It can only narrow what the node's Guard
// allows.
type Network struct {
	// AllowHTTP lets an https server refer the client to an http URL. The spec's own URLs may always use either scheme.
	AllowHTTP  bool           `json:"allow_http"`
	AllowCIDRs []netip.Prefix `json:"allow_cidrs"` // if not empty, only these addresses are allowed
	DenyCIDRs  []netip.Prefix `json:"deny_cidrs"`  // these addresses are refused
	Ports      []int          `json:"ports"`       // if not empty, only these ports are allowed
	// Proxy is an HTTP proxy, http://[user@]host:port, which forwards the requests for http URLs. Every other
	// connection is tunneled through it with CONNECT.
	Proxy         string       `json:"proxy"`
	ProxyPassword specs.Secret `json:"proxy_password"`
}

// Check validates the network settings.
func (n *Network) Check() error {
	var wrong []error
	for i, port := range n.Ports {
		wrong = append(wrong, specs.InvalidIf(port < 1 || port > 65535, fmt.Sprintf("network.ports[%d]", i), "is out of range; it must be from 1 to 65535"))
	}
	return errors.Join(append(wrong, n.checkProxy(), specs.InvalidIf(n.Proxy != "" && len(n.AllowCIDRs)+len(n.DenyCIDRs) > 0, "network.proxy",
		"is given with allow_cidrs or deny_cidrs, which cannot be enforced because the proxy resolves names itself; remove one of them"))...)
}

// checkProxy validates Proxy and ProxyPassword.
func (n *Network) checkProxy() error {
	u, err := url.Parse(n.Proxy)
	if err != nil {
		return httpx.CheckURL("network.proxy", n.Proxy, "http") // unlike err, this does not repeat the URL
	}
	password, isLiteral := n.ProxyPassword.Written()
	_, hasPassword := u.User.Password()
	switch {
	case hasPassword:
		return specs.Invalid("network.proxy", `contains a password, which logs would show; put it into proxy_password, such as {"from_env": "NAME"}`)
	case (u.User == nil) != (isLiteral && password == ""):
		return specs.Invalid("network.proxy_password", "requires a user in proxy, as in http://user@host:port; give both or neither")
	case n.Proxy == "":
		return nil
	}
	u.User = nil
	return httpx.CheckURL("network.proxy", u.String(), "http")
}

// CheckURL validates an http or https URL like the function CheckURL, and checks its port against n.Ports. A nil
// Network allows every port.
func (n *Network) CheckURL(field, raw string) error {
	urlErr := httpx.CheckURL(field, raw, "https", "http")
	if n == nil || urlErr != nil && !cluster.IsTolerated(urlErr) {
		return urlErr
	}
	u, err := url.Parse(raw)
	if err != nil {
		return specs.Invalid(field, "is malformed")
	}
	return errors.Join(n.CheckPort(field, httpx.Port(u)), urlErr)
}

// CheckPort returns a spec error for field if n.Ports excludes port.
func (n *Network) CheckPort(field, port string) error {
	named := len(n.Ports) == 0 || slices.ContainsFunc(n.Ports, func(p int) bool { return strconv.Itoa(p) == port })
	return specs.InvalidIf(!named, field, fmt.Sprintf("has port %s, which is not among network.ports %v; add it there", port, n.Ports))
}

// excludes reports whether the spec's CIDR lists forbid addr.
func (n *Network) excludes(addr netip.Addr) bool {
	return inAnyPrefix(addr, n.DenyCIDRs) || len(n.AllowCIDRs) > 0 && !inAnyPrefix(addr, n.AllowCIDRs)
}

// maxProxyHeader is the size limit of a proxy's response to CONNECT.
const maxProxyHeader = 64 << 10

// Connect opens a TCP connection to addr (host:port), subject to the guard and to n. If n has a proxy, Connect tunnels
// through it, and the checks apply to the proxy's address; addr is then refused only if it is an IP address that no
// flag allows. Canceling ctx aborts the attempt.
func (g *Guard) Connect(ctx context.Context, n Network, network, addr string) (net.Conn, error) {
	addr = httpx.ASCIIAddress(addr)
	if tcp.DialInMemory != nil {
		return tcp.DialInMemory(ctx, addr)
	}
	if n.Proxy == "" {
		return g.dial(ctx, n, network, addr)
	}
	u, err := url.Parse(n.Proxy)
	if err != nil {
		return nil, errors.New("parse network.proxy: malformed URL") // Check rejects such a proxy
	}
	if err := g.checkProxyTarget(addr); err != nil {
		return nil, err
	}
	tunnel := network != httpx.NoTunnel
	if !tunnel {
		network = "tcp"
	}
	conn, err := g.dial(ctx, n, network, httpx.ASCIIAddress(net.JoinHostPort(u.Hostname(), httpx.Port(u))))
	if err != nil {
		return nil, fmt.Errorf("connect to network.proxy: %w", err)
	}
	if !tunnel {
		return conn, nil
	}
	if err := openTunnel(ctx, conn, u.User, n.ProxyPassword, addr); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// dial connects to addr itself. If descriptors are short, it calls FreeDescriptors and tries once more. It does so even
// if that call has closed nothing, because a concurrent one may just have closed everything.
func (g *Guard) dial(ctx context.Context, n Network, network, addr string) (net.Conn, error) {
	conn, err := limit.Dial(ctx, g.Dialer(n), network, addr)
	if errors.Is(err, syscall.EMFILE) && g.FreeDescriptors != nil {
		g.FreeDescriptors()
		return limit.Dial(ctx, g.Dialer(n), network, addr)
	}
	return conn, err
}

// checkProxyTarget returns an error if addr, which a proxy is to reach, is an IP address that no flag allows. The proxy
// resolves names, and has its own loopback and private networks, so those are left to its access rules.
func (g *Guard) checkProxyTarget(addr string) error {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil //nolint:nilerr // addr has a name
	}
	if reason := g.blockReason(to); reason != "" && reason != metrics.BlockLoopback && reason != metrics.BlockPrivate {
		g.Meter.Block(reason)
		return &BlockedError{Address: addr, Reason: reason}
	}
	return nil
}

// openTunnel sends a CONNECT request for addr to the proxy on conn (RFC 9110, section 9.3.6) and checks the response.
// It authenticates if user is not nil.
func openTunnel(ctx context.Context, conn net.Conn, user *url.Userinfo, password specs.Secret, addr string) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	req := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: addr}, Host: addr, Header: http.Header{}}
	if err := httpx.SetProxyAuthorization(req.Header, user, password.Read); err != nil {
		return fmt.Errorf("tunnel through network.proxy: %w", err)
	}
	if err := req.Write(conn); err != nil {
		return fmt.Errorf("tunnel through network.proxy: %w", err)
	}
	// The target speaks only after the client has, so any bytes after the response headers come from the proxy.
	reader := bufio.NewReaderSize(io.LimitReader(conn, maxProxyHeader), 4<<10)
	resp, err := http.ReadResponse(reader, req)
	if err != nil {
		return fmt.Errorf("tunnel through network.proxy: %w", err)
	}
	_ = resp.Body.Close()
	switch {
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("tunnel through network.proxy: %w", httpx.ProxyStatusError(resp.StatusCode))
	case reader.Buffered() > 0:
		return errors.New("tunnel through network.proxy: unexpected data after the response")
	case !stop():
		return fence.Cause(ctx)
	}
	return nil
}
