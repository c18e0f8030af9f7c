package egress

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/metrics"
)

// Each address is refused for the right reason, and the flags allow only their own ranges.
func TestGuardClassifiesAddresses(t *testing.T) {
	store := func() []netip.AddrPort {
		return []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:2379"), netip.MustParseAddrPort("10.0.0.5:2379")}
	}
	strict := &Guard{Store: store}
	loopback := &Guard{Store: store, AllowLoopback: true}
	private := &Guard{Store: store, AllowPrivate: true}
	for address, want := range map[string][3]string{ // strict, loopback allowed, private allowed
		"127.0.0.1:80":                {metrics.BlockLoopback, "", metrics.BlockLoopback},
		"127.9.9.9:80":                {metrics.BlockLoopback, "", metrics.BlockLoopback},
		"[::1]:80":                    {metrics.BlockLoopback, "", metrics.BlockLoopback},
		"[::ffff:127.0.0.1]:80":       {metrics.BlockLoopback, "", metrics.BlockLoopback},
		"[64:ff9b::7f00:1]:80":        {metrics.BlockLoopback, "", metrics.BlockLoopback},
		"0.0.0.0:80":                  {metrics.BlockLoopback, "", metrics.BlockLoopback},
		"[::]:80":                     {metrics.BlockLoopback, "", metrics.BlockLoopback},
		"127.0.0.1:2379":              {metrics.BlockStore, metrics.BlockStore, metrics.BlockStore},
		"127.0.0.2:2379":              {metrics.BlockStore, metrics.BlockStore, metrics.BlockStore},
		"[::1]:2379":                  {metrics.BlockStore, metrics.BlockStore, metrics.BlockStore},
		"10.0.0.5:2379":               {metrics.BlockStore, metrics.BlockStore, metrics.BlockStore},
		"10.0.0.5:2380":               {metrics.BlockPrivate, metrics.BlockPrivate, ""},
		"192.168.1.1:80":              {metrics.BlockPrivate, metrics.BlockPrivate, ""},
		"172.16.0.1:80":               {metrics.BlockPrivate, metrics.BlockPrivate, ""},
		"100.64.0.1:80":               {metrics.BlockPrivate, metrics.BlockPrivate, ""},
		"[fd12::1]:80":                {metrics.BlockPrivate, metrics.BlockPrivate, ""},
		"[64:ff9b::a00:1]:80":         {metrics.BlockPrivate, metrics.BlockPrivate, ""},
		"169.254.1.1:80":              {metrics.BlockLinkLocal, metrics.BlockLinkLocal, metrics.BlockLinkLocal},
		"169.254.169.254:80":          {metrics.BlockMetadata, metrics.BlockMetadata, metrics.BlockMetadata},
		"[::ffff:169.254.169.254]:80": {metrics.BlockMetadata, metrics.BlockMetadata, metrics.BlockMetadata},
		"[64:ff9b::a9fe:a9fe]:80":     {metrics.BlockMetadata, metrics.BlockMetadata, metrics.BlockMetadata},
		"100.100.100.200:80":          {metrics.BlockMetadata, metrics.BlockMetadata, metrics.BlockMetadata},
		"[fd00:ec2::254]:80":          {metrics.BlockMetadata, metrics.BlockMetadata, metrics.BlockMetadata},
		"[fe80::1%eth0]:80":           {metrics.BlockLinkLocal, metrics.BlockLinkLocal, metrics.BlockLinkLocal},
		"[2002:7f00:1::]:80":          {metrics.BlockSpecial, metrics.BlockSpecial, metrics.BlockSpecial},
		"[2001:db8::1]:80":            {metrics.BlockSpecial, metrics.BlockSpecial, metrics.BlockSpecial},
		"[64:ff9b:1::1]:80":           {metrics.BlockSpecial, metrics.BlockSpecial, metrics.BlockSpecial},
		"224.0.0.1:80":                {metrics.BlockSpecial, metrics.BlockSpecial, metrics.BlockSpecial},
		"255.255.255.255:80":          {metrics.BlockSpecial, metrics.BlockSpecial, metrics.BlockSpecial},
		"198.51.100.1:80":             {metrics.BlockSpecial, metrics.BlockSpecial, metrics.BlockSpecial},
		"8.8.8.8:80":                  {"", "", ""},
		"8.8.8.8:2379":                {"", "", ""},
		"[64:ff9b::808:808]:80":       {"", "", ""},
		"[2606:4700:4700::1111]:9999": {"", "", ""},
	} {
		for i, g := range []*Guard{strict, loopback, private} {
			if got := g.blockReason(netip.MustParseAddrPort(address)); got != want[i] {
				t.Errorf("%s with guard %d: %q, want %q", address, i, got, want[i])
			}
		}
	}
}

// No flag allows the address at which a cloud serves metadata or credentials. Nothing is dialed.
func TestNoFlagAllowsMetadata(t *testing.T) {
	for address := range strings.FieldsSeq(`168.63.129.16 ::ffff:168.63.129.16 64:ff9b::a83f:8110 100.96.0.96 192.0.0.192
		169.254.170.23 169.254.0.23 169.254.42.42 fe80::a9fe:a9fe
		fd00:ec2::23 fd20:ce::254 fd00:c1::a9fe:a9fe fd00:100::100:200 fd00:a9fe:a9fe::1 fd00:42::42`) {
		if (&Guard{AllowLoopback: true, AllowPrivate: true}).blockReason(netip.AddrPortFrom(netip.MustParseAddr(address), 80)) == "" {
			t.Errorf("%s is allowed; want a refusal", address)
		}
	}
}

// The error for a refused address names the flag that would allow it. Nothing is dialed.
func TestRefusalsNameTheFlag(t *testing.T) {
	for address, wantText := range map[string]string{
		"127.0.0.1:80":                "--egress-allow-loopback",
		"10.0.0.1:80":                 "in a private network; start the node with --egress-allow-private",
		"[::ffff:10.0.0.1]:80":        "--egress-allow-private",
		"169.254.169.254:80":          "a metadata service, where clouds keep their credentials; no flag allows it",
		"[::ffff:169.254.169.254]:80": "a metadata service",
	} {
		err := (&Guard{}).checkAddress("tcp4", address, &Network{})
		if !IsBlocked(err) || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%s: %v, want %s", address, err, wantText)
		}
	}
}

// The guard checks the resolved address, names the flag that would allow it, and counts the refusal.
func TestGuardAtDial(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	count := metertest.New()
	g := &Guard{Meter: count.Meter}
	_, err = g.Dialer(Network{}).Dial("tcp", net.JoinHostPort("localhost", port))
	var blocked *BlockedError
	counted := count.Counts("drm_egress_blocked_total", "reason")
	if !errors.As(err, &blocked) || !strings.Contains(err.Error(), "--egress-allow-loopback") || len(counted) == 0 {
		t.Errorf("error %v, counted %v", err, counted)
	}
	if _, err := g.Dialer(Network{}).Dial("udp", "127.0.0.1:53"); err == nil {
		t.Error("UDP is allowed")
	}
	conn, err := (&Guard{AllowLoopback: true}).Dialer(Network{}).Dial("tcp", net.JoinHostPort("localhost", port))
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.Close()
}

// BlockReasons and blockDescriptions list the same reasons.
func TestReasonsAreDescribed(t *testing.T) {
	for _, reason := range metrics.BlockReasons() {
		if blockDescriptions[reason] == "" {
			t.Errorf("%s has no description", reason)
		}
	}
	if len(blockDescriptions) != len(metrics.BlockReasons()) {
		t.Error("a description is not announced as a reason")
	}
}

// A spec can narrow the allowed addresses, including mapped and NAT64 ones, but cannot widen them.
func TestNetworkNarrows(t *testing.T) {
	prefix := func(s string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(s)} }
	egressGuard := &Guard{AllowPrivate: true}
	for _, test := range []struct {
		n       Network
		address string
		want    string
	}{
		{Network{}, "8.8.8.8:443", ""},
		{Network{AllowCIDRs: prefix("10.1.0.0/16")}, "10.1.2.3:443", ""},
		{Network{AllowCIDRs: prefix("10.1.0.0/16")}, "[::ffff:10.1.2.3]:443", ""},
		{Network{AllowCIDRs: prefix("10.1.0.0/16")}, "10.2.2.3:443", metrics.BlockSpec},
		{Network{AllowCIDRs: prefix("10.1.0.0/16")}, "8.8.8.8:443", metrics.BlockSpec},
		{Network{DenyCIDRs: prefix("10.0.0.0/8")}, "10.1.2.3:443", metrics.BlockSpec},
		{Network{DenyCIDRs: prefix("10.0.0.0/8")}, "[64:ff9b::a01:203]:443", metrics.BlockSpec},
		{Network{DenyCIDRs: prefix("10.0.0.0/8"), AllowCIDRs: prefix("10.0.0.0/8")}, "10.1.2.3:443", metrics.BlockSpec},
		{Network{AllowCIDRs: prefix("0.0.0.0/0")}, "127.0.0.1:443", metrics.BlockLoopback},
		{Network{AllowCIDRs: prefix("169.254.0.0/16")}, "169.254.169.254:80", metrics.BlockMetadata},
	} {
		count := metertest.New()
		egressGuard.Meter = count.Meter
		err := egressGuard.checkAddress("tcp4", test.address, &test.n)
		got := strings.Join(slices.Sorted(maps.Keys(count.Counts("drm_egress_blocked_total", "reason"))), " ")
		if got != test.want || (err == nil) != (test.want == "") || IsBlocked(err) != (test.want != "") {
			t.Errorf("%s with %+v: %q, %v, want %q", test.address, test.n, got, err, test.want)
		}
	}
}

// A spec's network settings restrict the ports of its URLs.
func TestNetworkURLs(t *testing.T) {
	for _, test := range []struct {
		n             *Network
		url, wantText string
	}{
		{nil, "http://x.example:8080", ""},
		{nil, "ftp://x.example", `must be "https" or "http"`},
		{&Network{}, "https://x.example", ""},
		{&Network{}, "http://x.example", ""},
		{&Network{}, "https://x.example:8443", ""},
		{&Network{Ports: []int{8443}}, "https://x.example:8443", ""},
		{&Network{Ports: []int{8443}}, "https://x.example", "has port 443"},
		{&Network{Ports: []int{443, 80}}, "http://x.example:8080", "among network.ports [443 80]; add it there"},
	} {
		err := test.n.CheckURL("url", test.url)
		if (err == nil) != (test.wantText == "") || err != nil && !strings.Contains(err.Error(), test.wantText) {
			t.Errorf("%s with %+v: %v, want %s", test.url, test.n, err, test.wantText)
		}
	}
}

// A proxy's user and password must be given together, and the password must not be in the URL.
func TestProxyCredentials(t *testing.T) {
	password := specs.Literal("hush")
	for _, test := range []struct {
		n        Network
		wantText string
	}{
		{Network{Proxy: "http://p:3128"}, ""},
		{Network{Proxy: "http://u@p:3128", ProxyPassword: password}, ""},
		{Network{Proxy: "http://u:hush@p:3128"}, "put it into proxy_password"},
		{Network{Proxy: "http://u@p:3128"}, "give both or neither"},
		{Network{Proxy: "http://p:3128", ProxyPassword: password}, "give both or neither"},
		{Network{ProxyPassword: password}, "give both or neither"},
		{Network{Proxy: "http://u:hush@p:x"}, "network.proxy is malformed"},
		{Network{Proxy: "https://u@p", ProxyPassword: password}, `has the scheme "https"`},
	} {
		err := test.n.Check()
		if (err == nil) != (test.wantText == "") || err != nil && (!strings.Contains(err.Error(), test.wantText) || strings.Contains(err.Error(), "hush")) {
			t.Errorf("%s: %v, want %s", test.n.Proxy, err, test.wantText)
		}
	}
}

// Resources cannot use the descriptors that are reserved for the store and the node's port.
func TestGuardKeepsDescriptors(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for most, refused := range map[int]bool{0: false, 1: true, 1 << 20: false} {
		c, err := (&Guard{AllowLoopback: true, Descriptors: most}).Dialer(Network{}).Dial("tcp", l.Addr().String())
		if err == nil {
			c.Close()
		}
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "LimitNOFILE") {
			t.Errorf("with %d: %v", most, err)
		}
	}
}

// A connection succeeds at its first attempt if idle ones can give their descriptors up.
func TestIdleConnsMakeWay(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	g := &Guard{AllowLoopback: true, Descriptors: 1}
	g.FreeDescriptors = func() { g.Descriptors = 1 << 20 }
	c, err := g.Connect(t.Context(), Network{}, "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}
