package webhook

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/test/certtest"
	"github.com/drm-cluster/drm/test/long"
)

// dnsServer is a DNS server that all of the test process asks. It answers a question with what it was told, the n-th
// time with the n-th; with nothing for names that it was not told of; and not at all for those told as mute.
type dnsServer struct {
	mu      sync.Mutex
	answers map[string][]string
	asked   map[string]int
}

const noResponse = "mute"

// stubDNS makes answers hold for the time of the test.
func stubDNS(t *testing.T, answers map[string][]string) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &dnsServer{answers: answers, asked: map[string]int{}}
	var joined sync.WaitGroup
	joined.Go(func() {
		question := make([]byte, 1<<10)
		for {
			n, from, err := conn.ReadFrom(question)
			if err != nil {
				return
			}
			if answer := r.answer(question[:n]); answer != nil {
				_, _ = conn.WriteTo(answer, from)
			}
		}
	})
	system := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		// A look-up that nobody waits for may be under way when the test is over, and is not to read DefaultResolver.
		return (&net.Dialer{Resolver: system}).DialContext(ctx, "udp", conn.LocalAddr().String())
	}}
	t.Cleanup(func() {
		net.DefaultResolver = system
		_ = conn.Close()
		joined.Wait()
	})
}

func (r *dnsServer) answer(question []byte) []byte {
	var m dnsmessage.Message
	if err := m.Unpack(question); err != nil {
		return nil
	}
	q := m.Questions[0]
	name := strings.TrimSuffix(q.Name.String(), ".")
	r.mu.Lock()
	defer r.mu.Unlock()
	m.Response, m.Additionals, m.RCode = true, nil, dnsmessage.RCodeNameError
	if all := r.answers[name]; len(all) > 0 {
		m.RCode = dnsmessage.RCodeSuccess
		if q.Type == dnsmessage.TypeA {
			is := all[min(r.asked[name], len(all)-1)]
			r.asked[name]++
			if is == noResponse {
				return nil
			}
			m.Answers = []dnsmessage.Resource{{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: [4]byte(net.ParseIP(is).To4())},
			}}
		}
	}
	answer, err := m.Pack()
	if err != nil {
		return nil
	}
	return answer
}

// A connection that could not be made leaves no doubt: nothing was sent, and the event may be sent again in every mode.
func TestNoConnection(t *testing.T) {
	long.Only(t)
	stubDNS(t, map[string][]string{"mute.example": {noResponse}})
	silent := newRawServer(t, func(_ *rawServer, conn net.Conn) { readUntilClosed(conn) })
	plain := newRawServer(t, func(_ *rawServer, conn net.Conn) {
		_, _ = io.WriteString(conn, "HTTP/1.1 400 Bad Request\r\n\r\n")
		readUntilClosed(conn)
	})
	tlsURL := func(r *rawServer) string { return strings.Replace(r.url, "http:", "https:", 1) }
	for _, test := range []struct{ url, within, says string }{
		{"http://127.0.0.1:1", "1m", "connection refused"},
		{"http://nowhere.example:8080", "1m", "no such host"},
		{"http://mute.example:8080", "1s", "no connection within 1s (connect_timeout)"},
		{tlsURL(silent), "1s", "no connection within 1s (connect_timeout)"},
		{tlsURL(plain), "1m", "does the server speak TLS on that port?"},
	} {
		o := senderTo(t, test.url, `, "connect_timeout": "`+test.within+`", "timeout": "5m"`).try(t.Context())
		o.expect(t, notSent, test.says)
	}
	o := senderTo(t, tlsURL(silent), `, "connect_timeout": "1m", "timeout": "200ms"`).try(t.Context())
	o.expect(t, notSent, "no answer within 200ms (timeout)")
}

// What is wrong with certificates is found before anything is sent, and said with the field that would mend it.
func TestCertificates(t *testing.T) {
	t.Parallel()
	a := certtest.New(t, t.TempDir())
	a.Leaf("hooks.example")
	a.LeafUntil("late.example", time.Now().Add(-time.Minute))
	a.Leaf("client")
	serve := func(name string, strict bool) string {
		config := a.Server(name)
		if !strict {
			config.ClientAuth = tls.NoClientCert
		}
		r := newRawServer(t, func(r *rawServer, conn net.Conn) {
			respondRaw("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", "")(r, tls.Server(conn, config))
		})
		return strings.Replace(r.url, "http:", "https:", 1)
	}
	ca := `, "tls": {"ca_file": "` + a.Cert("ca") + `", "server_name": `
	for _, test := range []struct{ url, fields, says string }{
		{serve("hooks.example", false), "", "certificate signed by unknown authority; see tls.ca_file"},
		{serve("hooks.example", false), ca + `"other.example"}`, "not other.example; see url and tls.server_name"},
		{serve("late.example", false), ca + `"late.example"}`, "certificate has expired"},
		{serve("hooks.example", false), `, "tls": {"ca_file": "/nowhere"}`, "read tls.ca_file: open /nowhere"},
	} {
		senderTo(t, test.url, test.fields).try(t.Context()).expect(t, notSent, test.says)
	}
	senderTo(t, serve("hooks.example", false), ca+`"hooks.example"}`).try(t.Context()).expect(t, delivered, "")
	client := ca + `"hooks.example", "cert_file": "` + a.Cert("client") + `", "key_file": "` + a.Key("client") + `"}`
	senderTo(t, serve("hooks.example", true), client).try(t.Context()).expect(t, delivered, "")
	// TLS 1.3 tells a client only after the handshake that its certificate is missed, but before a body is sent.
	senderTo(t, serve("hooks.example", true), ca+`"hooks.example"}`).try(t.Context()).expect(t, notSent, "certificate required; see tls.cert_file")
}

// A name is judged by what it resolves to at each dial, so one that changes its answer gains nothing. All of its
// answers are this machine: what else the guard refuses is judged in package resources, where nothing is dialled.
func TestGuard(t *testing.T) {
	stubDNS(t, map[string][]string{"turns.example": {"127.0.0.1", "127.0.0.2"}})
	r := newRawServer(t, func(r *rawServer, conn net.Conn) {
		respondRaw("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", "")(r, conn)
	})
	_, port, _ := net.SplitHostPort(strings.TrimPrefix(r.url, "http://"))
	s := senderTo(t, "http://turns.example:"+port, "")
	s.try(t.Context()).expect(t, delivered, "")
	o := s.try(t.Context())
	if o.expect(t, notSent, "excluded by the resource's own spec"); !resources.IsBlocked(o.err) {
		t.Errorf("%v", o.err)
	}
}

// With the strictest guard no way of writing an address of this machine passes.
func TestAddressesInDisguise(t *testing.T) {
	stubDNS(t, nil)
	for _, host := range []string{"127.0.0.1", "2130706433", "0x7f.1", "0177.0.0.1", "[::ffff:127.0.0.1]", "[::1]", "localhost", "0.0.0.0", "127.1"} {
		spec, err := parseSpec([]byte(`{"url": "http://` + host + `:1/", ` + topics + `, "network": {"allow_http": true}}`))
		if err != nil {
			t.Errorf("%s: %v", host, err)
			continue
		}
		clients := post.NewClients(nil)
		o := newSender(spec, clients, "drm/test", "drm.example").try(t.Context())
		var unknown *net.DNSError
		if o.verdict != notSent || !resources.IsBlocked(o.err) && !errors.As(o.err, &unknown) {
			t.Errorf("%s: %d, %v", host, o.verdict, o.err)
		}
		clients.Close()
	}
}
