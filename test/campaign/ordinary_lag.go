//go:build linux

package campaign

import (
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

// lagFactor is how many seconds a lagging follower takes to get the messages that the leader sends in one.
const lagFactor = 3

// peerLag says which member lags, and since when.
type peerLag struct {
	member string // its ID, as in etcd's headers
	since  time.Time
}

// relayPeers puts a proxy in front of each member's peer port. A member receives its messages in the response to a
// request that it has made to the sender, so the proxies can delay those of one member.
func (s *eventCluster) relayPeers() {
	for _, m := range s.etcd.Members {
		m.Kill()
		listener, err := net.Listen("tcp", strings.TrimPrefix(m.PeerURL, "http://"))
		s.must(err)
		behind := &url.URL{Scheme: "http", Host: ports.Take(s.t, "127.0.0.1")}
		proxy := httputil.NewSingleHostReverseProxy(behind)
		proxy.FlushInterval, proxy.ErrorLog = -1, log.New(io.Discard, "", 0)
		proxy.ModifyResponse = func(r *http.Response) error {
			if strings.HasPrefix(r.Request.URL.Path, "/raft/stream/") {
				r.Body = newLaggingStream(r.Body, r.Request.Header.Get("X-Server-From"), &s.lag)
			}
			return nil
		}
		server := &http.Server{Handler: proxy}
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(listener) }) // returns when the server is closed
		s.t.Cleanup(func() {
			_ = server.Close() // only a second call fails
			serving.Wait()
		})
		m.Reconfigure("--listen-peer-urls=" + behind.String())
	}
}

// laggingStream is a stream of messages for one member, which it holds back while that member lags.
type laggingStream struct {
	source  io.ReadCloser
	member  string
	lag     *atomic.Pointer[peerLag]
	chunks  chan streamChunk // closed when source has ended
	current streamChunk      // its data is what Read has not returned yet
}

// streamChunk is the result of one read, and its time.
type streamChunk struct {
	data []byte
	at   time.Time
}

// newLaggingStream returns a stream that reads source at once, so that the sender notices nothing.
func newLaggingStream(source io.ReadCloser, member string, lag *atomic.Pointer[peerLag]) *laggingStream {
	s := &laggingStream{source: source, member: member, lag: lag, chunks: make(chan streamChunk, 1<<14)}
	go func() {
		defer close(s.chunks)
		for buffer := make([]byte, 32<<10); ; {
			n, err := source.Read(buffer)
			s.chunks <- streamChunk{append([]byte(nil), buffer[:n]...), time.Now()}
			if err != nil {
				return
			}
		}
	}()
	return s
}

func (s *laggingStream) Read(b []byte) (int, error) {
	if len(s.current.data) == 0 {
		var open bool
		if s.current, open = <-s.chunks; !open {
			return 0, io.EOF
		}
	}
	if lag := s.lag.Load(); lag != nil && lag.member == s.member {
		<-time.After(time.Until(lag.since.Add(lagFactor * s.current.at.Sub(lag.since))))
	}
	n := copy(b, s.current.data)
	s.current.data = s.current.data[n:]
	return n, nil
}

// Close closes the source, and waits for the goroutine that reads it.
func (s *laggingStream) Close() error {
	err := s.source.Close()
	for range s.chunks { // lets the goroutine send its last chunks
	}
	return err
}

// lagFollower makes the member with the most watches a follower, and lets it fall behind by more than the TTL. It
// writes meanwhile, as cursors and events do, so that the watches at that member are late but never silent.
func (s *eventCluster) lagFollower() {
	watched, _, err := findMostWatched(s.etcd)
	s.must(err)
	s.moveLeadershipFrom(watched)
	follower, leader := s.clientOf(s.etcd.Members[watched]), s.clientOf(s.etcd.Members[s.etcd.Leader()])
	status, err := follower.Status(s.t.Context(), follower.Endpoints()[0])
	s.must(err)
	began := time.Now()
	s.lag.Store(&peerLag{strconv.FormatUint(status.Header.MemberId, 16), began})
	defer s.lag.Store(nil)
	for ; time.Since(began) < 7*s.ttl/4; s.pause(50 * time.Millisecond) {
		_, err := leader.Put(s.t.Context(), "/campaign", time.Since(began).String())
		s.must(err)
	}
	response, err := follower.Get(s.t.Context(), "/campaign", clientv3.WithSerializable())
	s.must(err)
	reached, err := time.ParseDuration(string(response.Kvs[0].Value))
	s.must(err)
	if behind := time.Since(began) - reached; behind < s.ttl {
		s.t.Errorf("the follower is only %v behind, want more than the TTL", behind)
	}
}
