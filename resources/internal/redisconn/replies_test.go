package redisconn

import (
	"bytes"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"
)

// replayConn is a connection whose server sends fixed bytes and ignores commands.
type replayConn struct{ readerConn }

func (replayConn) Write(b []byte) (int, error)      { return len(b), nil }
func (replayConn) SetWriteDeadline(time.Time) error { return nil }

func newReplayConn(sent []byte) *Conn { return newConnReading(bytes.NewReader(sent)) }

func newConnReading(replies io.Reader) *Conn {
	from := replayConn{readerConn{Reader: replies}}
	wire := newLimitConn(from, from)
	return &Conn{ConnWithTimeout: redis.NewConn(wire, 0, 0).(redis.ConnWithTimeout), wire: wire}
}

// slotsReply has a master without a host, as with cluster-preferred-endpoint-type unknown-endpoint, and an IPv6 replica.
const slotsReply = "*1\r\n*4\r\n:0\r\n:9\r\n*3\r\n$-1\r\n:7000\r\n$1\r\na\r\n*2\r\n$3\r\n::1\r\n:7001\r\n"

func TestParseSlots(t *testing.T) {
	reply, _ := newReplayConn([]byte(slotsReply)).Receive()
	masters, members, err := parseSlots(reply, "asked:1")
	if !slices.Equal(masters, []string{"asked:7000"}) || !slices.Equal(members, []string{"[::1]:7001", "asked:7000"}) {
		t.Errorf("masters %v, members %v (%v); want asked:7000, and [::1]:7001 beside it", masters, members, err)
	}
}

// Any reply to CLUSTER SLOTS yields either an error, or valid addresses of which at least one is a master's.
func FuzzSlots(f *testing.F) {
	f.Add([]byte(slotsReply))
	f.Add([]byte("*0\r\n"))
	f.Fuzz(func(t *testing.T, sent []byte) {
		reply, _ := newReplayConn(sent).Receive()
		masters, members, err := parseSlots(reply, "asked:1")
		if err == nil && len(masters) == 0 {
			t.Errorf("%q names no master and is no error", sent)
		}
		for _, addr := range members {
			if _, _, err := net.SplitHostPort(addr); err != nil {
				t.Errorf("%q names %q: %v", sent, addr, err)
			}
		}
	})
}

// closingReader closes a connection while that receives.
type closingReader struct {
	io.Reader
	conn *Conn
}

func (r *closingReader) Read(b []byte) (int, error) {
	_ = r.conn.Close()
	return r.Reader.Read(b)
}

// A watcher that stops closes its connections at any moment. An interrupted query must not count as an answer, because
// one that names no master would look like the latest failover.
func TestInterruptedSentinelQueryFails(t *testing.T) {
	replies := &closingReader{Reader: strings.NewReader("*2\r\n$12\r\nconfig-epoch\r\n$1\r\n3\r\n")}
	replies.conn = newConnReading(replies)
	if a, err := querySentinel(replies.conn, "main", true); err == nil {
		t.Errorf("got the answer %+v, want an error", a)
	}
}

// Any replies to a query of a sentinel yield either an error or a valid address.
func FuzzSentinelState(f *testing.F) {
	const addr = "*2\r\n$1\r\na\r\n$1\r\n1\r\n"
	f.Add([]byte("*4\r\n$12\r\nconfig-epoch\r\n$1\r\n3\r\n$5\r\nflags\r\n$20\r\nfailover_in_progress\r\n" + addr))
	f.Add([]byte("-NOPERM\r\n" + addr))
	f.Fuzz(func(t *testing.T, sent []byte) {
		a, err := querySentinel(newReplayConn(sent), "main", true)
		if _, _, split := net.SplitHostPort(a.master); err == nil && split != nil {
			t.Errorf("%q names %q: %v", sent, a.master, split)
		}
	})
}
