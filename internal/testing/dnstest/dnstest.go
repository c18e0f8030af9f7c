// Package dnstest runs a name server on loopback.
package dnstest

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// server answers the queries of the whole test process.
type server struct {
	mu      sync.Mutex
	answers map[string][]string
	asked   map[string]int
}

// NoResponse in place of an address drops the query, as a dead name server does. The resolver then waits for the timeout
// of resolv.conf, usually 5 s, before it asks again.
const NoResponse = "mute"

// Start replaces the default resolver until the test ends, which must not be parallel. The n-th query for a name gets
// its n-th answer, or the last one: IPv4 addresses, separated by spaces. Unknown names get NXDOMAIN.
func Start(t *testing.T, answers map[string][]string) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &server{answers: answers, asked: map[string]int{}}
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
		// An abandoned lookup may still run when the test has ended, and must not read DefaultResolver.
		return (&net.Dialer{Resolver: system}).DialContext(ctx, "udp", conn.LocalAddr().String())
	}}
	t.Cleanup(func() {
		net.DefaultResolver = system
		_ = conn.Close()
		joined.Wait()
	})
}

func (r *server) answer(question []byte) []byte {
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
			if is == NoResponse {
				return nil
			}
			for address := range strings.FieldsSeq(is) {
				m.Answers = append(m.Answers, dnsmessage.Resource{
					Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
					Body:   &dnsmessage.AResource{A: [4]byte(net.ParseIP(address).To4())},
				})
			}
		}
	}
	answer, err := m.Pack()
	if err != nil {
		return nil
	}
	return answer
}
