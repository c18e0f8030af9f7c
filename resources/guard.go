package resources

import (
	"bufio"
	"context"
	"encoding/base64"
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
)

// Guard decides which addresses a node may connect to on behalf of resources. It judges at the moment of
// dialling, the address that a name was resolved to, so a name that changes its answer gains nothing. Loopback,
// link-local and metadata addresses, private networks and everything else that the IANA registries keep
// from the public internet are refused; any port is allowed. Only the operator can widen it. The zero Guard is the
// strictest. It may be used concurrently and must not be changed once it is.
type Guard struct {
	AllowLoopback bool // --egress-allow-loopback
	AllowPrivate  bool // --egress-allow-private
	// Store are the addresses of the store that drm runs on: refused whatever is allowed. A loopback address
	// stands for all of them with that port.
	Store []netip.AddrPort
	// StoreNow returns further ones, as they are now: the store's machines may be replaced. nil: there are none.
	StoreNow func() []netip.AddrPort
	// Descriptors is how many descriptors the process may have in use for resources to open another connection; the
	// rest is kept for the store and the node's own port. 0: all there are.
	Descriptors int
	Meter       Meter
}

// BlockedError tells that the guard refused an address.
type BlockedError struct {
	Address string
	Reason  string // one of BlockReasons
}

// Error says what was refused and which flag, if any, would allow it.
func (e *BlockedError) Error() string {
	text := fmt.Sprintf("connect to %s: refused, the address is %s", e.Address, blockDescriptions[e.Reason])
	switch e.Reason {
	case BlockLoopback:
		return text + "; start the node with --egress-allow-loopback to allow it"
	case BlockPrivate:
		return text + "; start the node with --egress-allow-private to allow it"
	case BlockSpec:
		return text
	}
	return text + "; no flag allows it"
}

// NotHere tells whether a flag would allow it, which another node may have: see cluster.IsNotHere.
func (e *BlockedError) NotHere() bool { return e.Reason == BlockLoopback || e.Reason == BlockPrivate }

var blockDescriptions = map[string]string{
	BlockLoopback:  "this machine's own (loopback)",
	BlockLinkLocal: "link-local, where clouds keep their credentials",
	BlockMetadata:  "a metadata service, where clouds keep their credentials",
	BlockPrivate:   "in a private network",
	BlockStore:     "that of the store which drm runs on",
	BlockSpecial:   "reserved (not of the public internet)",
	BlockSpec:      "excluded by the resource's own spec (network.allow_cidrs, network.deny_cidrs)",
}

// Ranges that the operator's flags open, and addresses within them that stay closed.
var (
	loopbacks = mustParsePrefixes("127.0.0.0/8", "::1/128")
	privates  = mustParsePrefixes("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")
	metadata  = mustParsePrefixes("169.254.169.254/32", "169.254.170.2/32", "100.100.100.200/32",
		"fd00:ec2::254/128", "fd20:ce::254/128")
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

// Dialer returns a dialer that refuses what the guard refuses. TCP keepalive is off: whoever keeps a connection
// asks the other side by its own protocol.
func (g *Guard) Dialer() *net.Dialer { return g.DialerWithin(Network{}) }

// DialerWithin returns a dialer that refuses what the guard refuses, and what the spec of a resource excludes besides.
func (g *Guard) DialerWithin(n Network) *net.Dialer {
	control := func(network, address string, socket syscall.RawConn) error {
		if err := g.checkAddress(network, address, &n); err != nil {
			return err
		}
		return g.checkDescriptors(socket)
	}
	return &net.Dialer{Control: control, KeepAlive: -1}
}

// checkAddress is called between the making of a socket and its connect, with the address already resolved.
func (g *Guard) checkAddress(network, address string, n *Network) error {
	addr, err := netip.ParseAddrPort(address)
	if err != nil || network != "tcp4" && network != "tcp6" {
		return fmt.Errorf("connect to %s: refused, only TCP to an address and port is allowed", address)
	}
	reason := g.blockReason(addr)
	if reason == "" && n.excludes(effectiveAddr(addr.Addr())) {
		reason = BlockSpec
	}
	if reason == "" {
		return nil
	}
	g.Meter.Block(reason)
	return &BlockedError{Address: address, Reason: reason}
}

// checkDescriptors refuses a connection that would take a descriptor which is kept for others. A system gives the lowest number
// that is free, so the number says how many are in use.
func (g *Guard) checkDescriptors(socket syscall.RawConn) error {
	if g.Descriptors == 0 {
		return nil
	}
	inUse := 0
	if err := socket.Control(func(fd uintptr) { inUse = int(fd) }); err != nil || inUse < g.Descriptors {
		return err
	}
	return fmt.Errorf("connect: refused, the %d descriptors that this node has for resources are in use; "+
		"raise its limit of open files (LimitNOFILE, ulimit -n) or give it less to hold (--capacity)", g.Descriptors)
}

// effectiveAddr returns the address that a connection really leads to: for an IPv4 address inside an IPv6 one, mapped
// (::ffff:0:0/96) or translated by NAT64 (64:ff9b::/96), the IPv4 address.
func effectiveAddr(addr netip.Addr) netip.Addr {
	addr = addr.WithZone("").Unmap()
	if nat64.Contains(addr) {
		b := addr.As16()
		addr = netip.AddrFrom4([4]byte(b[12:]))
	}
	return addr
}

// blockReason returns why an address is refused, "" if it is not. 6to4 (2002::/16) is refused whatever it wraps.
func (g *Guard) blockReason(to netip.AddrPort) string {
	addr := effectiveAddr(to.Addr())
	switch {
	case g.isStore(addr, to.Port()):
		return BlockStore
	case inAnyPrefix(addr, metadata):
		return BlockMetadata
	case addr.IsLinkLocalUnicast():
		return BlockLinkLocal
	case inAnyPrefix(addr, loopbacks) || addr.IsUnspecified(): // 0.0.0.0 reaches the own machine
		return reasonUnless(g.AllowLoopback, BlockLoopback)
	case inAnyPrefix(addr, privates):
		return reasonUnless(g.AllowPrivate, BlockPrivate)
	case public.SafeAddr(addr) != nil:
		return BlockSpecial
	}
	return ""
}

func (g *Guard) isStore(addr netip.Addr, port uint16) bool {
	stores := g.Store
	if g.StoreNow != nil {
		stores = append(slices.Clone(stores), g.StoreNow()...)
	}
	for _, s := range stores {
		own := s.Addr().Unmap()
		local := own.IsLoopback() || own.IsUnspecified()
		if s.Port() == port && (own == addr || local && (addr.IsLoopback() || addr.IsUnspecified())) {
			return true
		}
	}
	return false
}

func inAnyPrefix(addr netip.Addr, ranges []netip.Prefix) bool {
	for _, p := range ranges {
		if p.Contains(addr) {
			return true
		}
	}
	return false
}

func reasonUnless(allowed bool, reason string) string {
	if allowed {
		return ""
	}
	return reason
}

// IsBlocked tells whether an error comes from the guard.
func IsBlocked(err error) bool {
	var blocked *BlockedError
	return errors.As(err, &blocked)
}

// Network is the "network" field of a spec, the same for every kind and sink: what of the network it wants to reach. It
// only ever narrows what the operator of the node allows by the Guard.
type Network struct {
	// AllowHTTP lets a server that is called by https lead to an http URL. The URLs of the spec may have either.
	AllowHTTP  bool           `json:"allow_http"`
	AllowCIDRs []netip.Prefix `json:"allow_cidrs"` // only these addresses; empty: any
	DenyCIDRs  []netip.Prefix `json:"deny_cidrs"`  // never these
	Ports      []int          `json:"ports"`       // only these; empty: any
	// Proxy is http://host:port, or with a user before the host, and is asked (CONNECT) for each connection.
	Proxy         string `json:"proxy"`
	ProxyPassword Secret `json:"proxy_password"`
}

// Check says what is wrong with the settings as such.
func (n *Network) Check() error {
	var wrong []error
	for i, port := range n.Ports {
		wrong = append(wrong, WrongIf(port < 1 || port > 65535, fmt.Sprintf("network.ports[%d]", i), "is out of range; it must be from 1 to 65535"))
	}
	return errors.Join(append(wrong, n.checkProxy(), WrongIf(n.Proxy != "" && len(n.AllowCIDRs)+len(n.DenyCIDRs) > 0, "network.proxy",
		"is given with allow_cidrs or deny_cidrs, which a proxy that looks up names itself makes void; leave one of them out"))...)
}

func (n *Network) checkProxy() error {
	u, err := url.Parse(n.Proxy)
	if err != nil {
		return CheckURL("network.proxy", n.Proxy, "http") // says what is wrong, and not what it is
	}
	password, isLiteral := n.ProxyPassword.Written()
	_, hasPassword := u.User.Password()
	switch {
	case hasPassword:
		return Wrong("network.proxy", `holds a password, which logs would show; put it into proxy_password, such as {"from_env": "NAME"}`)
	case (u.User == nil) != (isLiteral && password == ""):
		return Wrong("network.proxy_password", "goes with a user in proxy, as in http://user@host:port; give both or neither")
	case n.Proxy == "":
		return nil
	}
	u.User = nil
	return CheckURL("network.proxy", u.String(), "http")
}

// CheckURL does as the function CheckURL for a URL of the spec that is to be called by HTTP, and refuses what the
// settings exclude. A nil Network excludes nothing.
func (n *Network) CheckURL(field, raw string) error {
	urlErr := CheckURL(field, raw, "https", "http")
	if n == nil || urlErr != nil && !cluster.IsOverlooked(urlErr) {
		return urlErr
	}
	u, err := url.Parse(raw)
	if err != nil {
		return Wrong(field, "is malformed")
	}
	port := u.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	return errors.Join(n.CheckPort(field, port), urlErr)
}

// CheckPort refuses a port that the settings exclude.
func (n *Network) CheckPort(field, port string) error {
	named := len(n.Ports) == 0 || slices.ContainsFunc(n.Ports, func(p int) bool { return strconv.Itoa(p) == port })
	return WrongIf(!named, field, fmt.Sprintf("has port %s, which is not among network.ports %v; add it there", port, n.Ports))
}

// excludes tells whether an address is one that the spec itself does not want to reach.
func (n *Network) excludes(addr netip.Addr) bool {
	return inAnyPrefix(addr, n.DenyCIDRs) || len(n.AllowCIDRs) > 0 && !inAnyPrefix(addr, n.AllowCIDRs)
}

// maxProxyHeader is how much a proxy's answer may hold.
const maxProxyHeader = 64 << 10

// Connect makes a TCP connection to an address, host:port, which the guard and the spec judge, through the spec's proxy
// if it has one: then they judge the proxy. It ends with ctx.
func (g *Guard) Connect(ctx context.Context, n Network, network, addr string) (net.Conn, error) {
	addr = ASCIIAddress(addr)
	if n.Proxy == "" {
		return g.DialerWithin(n).DialContext(ctx, network, addr)
	}
	u, err := url.Parse(n.Proxy)
	if err != nil {
		return nil, errors.New("read network.proxy: it is malformed") // Check refuses such a one
	}
	port := u.Port()
	if port == "" {
		port = "80"
	}
	conn, err := g.DialerWithin(n).DialContext(ctx, network, ASCIIAddress(net.JoinHostPort(u.Hostname(), port)))
	if err != nil {
		return nil, fmt.Errorf("connect to network.proxy: %w", err)
	}
	if err := openTunnel(ctx, conn, u.User, n.ProxyPassword, addr); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// openTunnel asks the proxy at the other end of a connection to pass on bytes to an address (RFC 9110, section 9.3.6), on
// behalf of a user unless that is nil.
func openTunnel(ctx context.Context, conn net.Conn, user *url.Userinfo, password Secret, addr string) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	req := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: addr}, Host: addr, Header: http.Header{}}
	if user != nil {
		plainPassword, err := password.Read()
		if err != nil {
			return fmt.Errorf("ask network.proxy: %w", err)
		}
		req.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+plainPassword)))
	}
	if err := req.Write(conn); err != nil {
		return fmt.Errorf("ask network.proxy: %w", err)
	}
	// The other side speaks only after we did: what follows the answer's head would be the proxy's own doing.
	reader := bufio.NewReaderSize(io.LimitReader(conn, maxProxyHeader), 4<<10)
	resp, err := http.ReadResponse(reader, req)
	if err != nil {
		return fmt.Errorf("ask network.proxy: %w", err)
	}
	_ = resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusProxyAuthRequired:
		return errors.New("ask network.proxy: it answered 407; see the user in network.proxy, and proxy_password")
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("ask network.proxy: it answered %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	case reader.Buffered() > 0:
		return errors.New("ask network.proxy: it sent more than an answer")
	case !stop():
		return Cause(ctx)
	}
	return nil
}
