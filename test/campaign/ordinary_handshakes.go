//go:build linux

package campaign

import (
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

// handshakeCost is the time for which a new connection occupies a member. A TLS handshake with the manual's
// certificates takes etcd 3.3 ms of CPU time, so three nodes at this cost are like sixty on a member with one core.
const handshakeCost = 66 * time.Millisecond

// cpuRelay is a TCP relay in front of a member that stands for the member's CPU: nothing passes while it accepts a
// connection, or while it is stalled.
type cpuRelay struct {
	busy     sync.RWMutex
	accepted atomic.Int64
}

// requireExpensiveTLS makes the members serve clients with TLS, each behind a cpuRelay whose address it advertises.
func (s *eventCluster) requireExpensiveTLS() {
	ca := certtest.New(s.t, s.dir)
	ca.Leaf("etcd")
	ca.Leaf("drm")
	s.flags = append(s.flags, "--cacert="+ca.Cert("ca"), "--cert="+ca.Cert("drm"), "--key="+ca.Key("drm"))
	for i, m := range s.etcd.Members {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		s.must(err)
		secure, relay := ports.Take(s.t, "127.0.0.1"), &cpuRelay{}
		s.endpoints[i], s.relays = "https://"+listener.Addr().String(), append(s.relays, relay)
		m.Reconfigure("--listen-client-urls="+strings.Join([]string{m.Endpoint, "https://" + secure}, ","), "--advertise-client-urls="+s.endpoints[i],
			"--cert-file="+ca.Cert("etcd"), "--key-file="+ca.Key("etcd"), "--trusted-ca-file="+ca.Cert("ca"), "--client-cert-auth")
		var serving sync.WaitGroup
		serving.Go(func() { relay.serve(listener, secure) })
		s.t.Cleanup(func() {
			_ = listener.Close() // only a second call fails
			serving.Wait()
		})
	}
}

// serve relays the connections of listener to the address of a member, until listener and all of them are closed.
func (r *cpuRelay) serve(listener net.Listener, member string) {
	var copying sync.WaitGroup
	defer copying.Wait()
	for {
		near, err := listener.Accept()
		if err != nil {
			return
		}
		r.accepted.Add(1)
		copying.Go(func() {
			defer near.Close()
			r.busy.Lock()
			<-time.After(handshakeCost)
			r.busy.Unlock()
			far, err := net.Dial("tcp", member)
			if err != nil {
				return
			}
			defer far.Close()
			copying.Go(func() { _, _ = io.Copy(far, relayedReader{near, r}); far.Close() })
			_, _ = io.Copy(near, relayedReader{far, r})
		})
	}
}

// relayedReader holds what it has read until its relay is free.
type relayedReader struct {
	io.Reader
	relay *cpuRelay
}

func (r relayedReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.relay.busy.RLock()
	defer r.relay.busy.RUnlock()
	return n, err
}

// maxHandshakes is how many connections a node may open to a member because of one stall.
const maxHandshakes = 8

// stallRelays stalls all members for a fifth of the TTL, which is half of the tolerated outage. The rest is for the
// handshakes that the stall causes.
func (s *eventCluster) stallRelays() {
	for _, r := range s.relays {
		r.busy.Lock()
		r.accepted.Store(0)
	}
	s.pause(s.ttl / 5)
	for _, r := range s.relays {
		r.busy.Unlock()
	}
	s.pause(s.ttl / 2)
	for i, r := range s.relays {
		s.t.Logf("member %d has had %d new connections", i, r.accepted.Load())
		if n := r.accepted.Load(); n > eventNodes*maxHandshakes {
			s.t.Errorf("the nodes have opened %d connections to member %d, want at most %d", n, i, eventNodes*maxHandshakes)
		}
	}
}
