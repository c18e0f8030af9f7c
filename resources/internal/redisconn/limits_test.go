package redisconn

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/gomodule/redigo/redis"
)

// readerConn is a connection that reads from a Reader and discards writes.
type readerConn struct {
	net.Conn
	io.Reader
}

func (f readerConn) Read(b []byte) (int, error)      { return f.Reader.Read(b) }
func (f readerConn) Close() error                    { return nil }
func (f readerConn) SetReadDeadline(time.Time) error { return nil }

// readFiltered returns the bytes that limitConn passes to the library for the input r.
func readFiltered(r io.Reader, l Limits) (string, error) {
	w := newLimitConn(readerConn{Reader: r}, nil)
	w.limits.Store(&l)
	got, err := io.ReadAll(w)
	return string(got), err
}

// A reply may take longer than the timeout as long as data keeps arriving. Silence causes a timeout.
func TestSlowReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, client := net.Pipe()
		defer server.Close()
		conn, _ := redis.NewConn(newLimitConn(client, client), 0, 0).(redis.ConnWithTimeout)
		defer conn.Close()
		go func() {
			for _, part := range []string{"*2\r\n$3", "\r\na", "bc\r\n$", "1\r\nd", "\r\n"} {
				time.Sleep(900 * time.Millisecond)
				_, _ = io.WriteString(server, part)
			}
		}()
		if got, err := redis.Strings(conn.ReceiveWithTimeout(time.Second)); err != nil || len(got) != 2 || got[0] != "abc" {
			t.Errorf("received %q (%v)", got, err)
		}
		begin := time.Now()
		if _, err := conn.ReceiveWithTimeout(time.Second); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(begin) != time.Second {
			t.Errorf("a second of silence ended after %s with %v", time.Since(begin), err)
		}
	})
}

const message = "*3\r\n$7\r\nmessage\r\n$2\r\nab\r\n"

// Strings within the limits pass unchanged, oversized ones become nil, and the next reply is intact, however the input
// is fragmented.
func TestWire(t *testing.T) {
	limits := Limits{String: 10, Reply: 25}
	for text, want := range map[string]string{
		"+OK\r\n-ERR no\r\n:12\r\n$-1\r\n*-1\r\n*0\r\n":                     "",
		message + "$3\r\na\r\n\r\n" + message + "$0\r\n\r\n":                "",
		"$10\r\n0123456789\r\n":                                             "",
		"$11\r\n01234567890\r\n+OK\r\n":                                     "$-1\r\n+OK\r\n",
		message + "$11\r\n01234567890\r\n" + message + "$1\r\nx\r\n":        message + "$-1\r\n" + message + "$1\r\nx\r\n",
		"*4\r\n" + strings.Repeat("$9\r\n012345678\r\n", 4) + "+OK\r\n":     "*4\r\n" + strings.Repeat("$9\r\n012345678\r\n", 2) + "$-1\r\n$-1\r\n+OK\r\n",
		"*4\r\n" + strings.Repeat("$9\r\n012345678\r\n", 3) + "$1\r\nx\r\n": "*4\r\n" + strings.Repeat("$9\r\n012345678\r\n", 2) + "$-1\r\n$-1\r\n",
		"*2\r\n*1\r\n$99\r\n" + strings.Repeat("x", 99) + "\r\n$1\r\nx\r\n": "*2\r\n*1\r\n$-1\r\n$1\r\nx\r\n",
	} {
		if want == "" {
			want = text
		}
		for name, r := range map[string]io.Reader{
			"at once": strings.NewReader(text), "byte by byte": iotest.OneByteReader(strings.NewReader(text)),
			"with the end": iotest.DataErrReader(strings.NewReader(text)),
		} {
			if got, err := readFiltered(r, limits); got != want || err != nil {
				t.Errorf("%q, %s: passed %q (%v), want %q", text, name, got, err, want)
			}
		}
	}
}

// A complete reply is returned without waiting for the rest of a partial next one.
func TestWireHoldsNothingBack(t *testing.T) {
	ours, theirs := net.Pipe()
	defer theirs.Close()
	w := newLimitConn(ours, ours)
	defer w.Close()
	go func() { _, _ = theirs.Write([]byte("+OK\r\n$1")) }()
	b := make([]byte, 100)
	if n, err := w.Read(b); string(b[:n]) != "+OK\r\n" || err != nil {
		t.Errorf("read %q (%v)", b[:n], err)
	}
}

// A large string waits for room before the library sees its length, and after the reply before it has been passed on.
func TestWireAsksForRoom(t *testing.T) {
	const first = "$2\r\nok\r\n"
	large := fmt.Sprintf("$%d\r\n%s\r\n", 2*SmallReply, strings.Repeat("x", 2*SmallReply))
	w, asked, refused := newLimitConn(readerConn{Reader: strings.NewReader(first + large + large)}, nil), 0, errors.New("stopped")
	var passed bytes.Buffer
	w.awaitRoom = func(size, limit int) error {
		if want := first + strings.Repeat(large, asked); passed.String() != want || size < 2*SmallReply || limit < int(defaultLimits.Reply) {
			t.Errorf("want a request for %d bytes after %d, got one for %d of %d after %d", 2*SmallReply, len(want), size, limit, passed.Len())
		}
		if asked++; asked == 2 {
			return refused
		}
		return nil
	}
	if _, err := io.Copy(struct{ io.Writer }{&passed}, w); !errors.Is(err, refused) {
		t.Errorf("want the error of the second request, got %v after %d", err, asked)
	}
}

// limitConn rejects all input that would make the library panic or allocate without bound.
func TestWireRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"HTTP/1.1 400 Bad Request\r\n":           `it sent "HTTP/1.1 400 Bad Request\r\n"`,
		"\x15\x03\x03\x00\x02\x02\x46\r\n":       "does it require TLS",
		"\r\n":                                   `it sent "\r\n"`,
		"+OK\n":                                  `it sent "+OK\n"`,
		"$\r\n":                                  `it sent "$"`,
		"$-2\r\n":                                `it sent "$-2"`,
		"$9999999999999\r\n":                     "it sent",
		"$99999999999999999999999\r\n":           "it sent",
		"*99999999999\r\n":                       "elements",
		"*1048575\r\n*3\r\n":                     "elements",
		strings.Repeat("*1\r\n", 9):              "too deeply nested arrays",
		"+" + strings.Repeat("x", 5000) + "\r\n": "line of more than 4096 bytes",
		"%1\r\n+a\r\n+b\r\n":                     `it sent "%1\r\n"`, // RESP3
		"*2\r\n$1\r\na\r\n" + string(bytes.Repeat([]byte{0}, 9)) + "\n": "it sent",
	} {
		_, err := readFiltered(strings.NewReader(text), defaultLimits)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: error %v, want %s", text, err, want)
		}
	}
}

// An announced string of 512 MB costs no memory.
func TestWireLongString(t *testing.T) {
	const announced = 512 << 20
	r := io.MultiReader(strings.NewReader("$536870912\r\n"), io.LimitReader(zeros{}, announced), strings.NewReader("\r\n+OK\r\n"))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got, err := readFiltered(r, defaultLimits)
	runtime.ReadMemStats(&after)
	if took := after.TotalAlloc - before.TotalAlloc; got != "$-1\r\n+OK\r\n" || err != nil || took > 1<<20 {
		t.Errorf("passed %q (%v) and took %d bytes", got, err, took)
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

// FuzzWire checks that no input makes the library panic or exceed the limits, and that the output is never longer than
// the input.
func FuzzWire(f *testing.F) {
	f.Add([]byte(message + "$3\r\nabc\r\n$99\r\nx"))
	f.Add([]byte("*999999999999\r\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		from := readerConn{Reader: bytes.NewReader(text)}
		w := newLimitConn(from, from)
		w.limits.Store(&Limits{String: 8, Reply: 16})
		conn := redis.NewConn(w, 0, 0)
		for range 100 {
			reply, _ := conn.Receive()
			if s, ok := reply.([]byte); ok && len(s) > 8 {
				t.Fatalf("%q gave a string of %d bytes", text, len(s))
			}
			if conn.Err() != nil {
				return
			}
		}
	})
}

// Any sentinel reply yields either the master's host and port or an error.
func FuzzSentinel(f *testing.F) {
	f.Fuzz(func(t *testing.T, sent []byte) {
		from := readerConn{Reader: bytes.NewReader(sent)}
		at, err := parseMasterAddr(redis.NewConn(newLimitConn(from, from), 0, 0).Receive())
		if _, _, split := net.SplitHostPort(at); err == nil && split != nil {
			t.Errorf("%q names %q: %v", sent, at, split)
		}
	})
}
