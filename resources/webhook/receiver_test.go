package webhook

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// fault is a receiver that misbehaves, and what is to come of an attempt.
type fault struct {
	serve   func(*rawServer, net.Conn)
	data    string // of the event; the usual one if empty
	want    verdict
	status  int
	wantErr string // the error
	posts   int64  // whole requests that arrive
}

func (f fault) test(t *testing.T, timeout string) outcome {
	t.Helper()
	r := newRawServer(t, f.serve)
	s := senderTo(t, r.url+"/in?key=hush", `, "timeout": "`+timeout+`", "payload": "raw", "max_payload": "16MiB"`)
	e := orderEvent()
	if f.data != "" {
		e.Data = []byte(f.data)
	}
	o := s.attempt(t.Context(), e, 1, 41)
	o.expect(t, f.want, f.wantErr)
	if o.status != f.status || r.posts.Load() != f.posts || r.conns.Load() != 1 || o.err != nil && strings.Contains(o.err.Error(), "hush") {
		t.Errorf("status %d (want %d), %d requests (want %d) on %d connections, %v", o.status, f.status, r.posts.Load(), f.posts, r.conns.Load(), o.err)
	}
	return o
}

// A receiver that was sent a whole event and gives no proper answer leaves it in doubt, after the timeout at the latest.
// One that can have only a part of the event does not.
func TestNoAnswer(t *testing.T) {
	big := strings.Repeat("x", 8<<20)
	const late = "no answer within 3s (timeout)"
	for name, f := range map[string]fault{
		"reads nothing":            {serve: hangs, data: big, want: notSent, wantErr: late},
		"reads a byte at a time":   {serve: readsSlowly, data: big, want: notSent, wantErr: late},
		"drops what it read":       {serve: readThen(func(c net.Conn) { _ = c.Close() }), want: inDoubt, wantErr: "EOF", posts: 1},
		"resets what it read":      {serve: readThen(resetConn), want: inDoubt, wantErr: "reset by peer", posts: 1},
		"never answers":            {serve: readThen(readUntilClosed), want: inDoubt, wantErr: late, posts: 1},
		"answers with something":   {serve: respondRaw("hello there, what is it?\r\n\r\n", ""), want: inDoubt, wantErr: "malformed HTTP", posts: 1},
		"answers half":             {serve: readThen(func(c net.Conn) { _, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nX-A: ") }), want: inDoubt, wantErr: "EOF", posts: 1},
		"sends a header of 1 MB":   {serve: respondRaw("HTTP/1.1 200 OK\r\nX-A: "+strings.Repeat("a", 1<<20)+"\r\n\r\n", ""), want: inDoubt, wantErr: "response headers exceeded", posts: 1},
		"sends headers for ever":   {serve: respondRaw("HTTP/1.1 200 OK\r\n", "X-A: b\r\n"), want: inDoubt, wantErr: "response headers exceeded", posts: 1},
		"sends 1xx for ever":       {serve: respondRaw("", "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"), want: inDoubt, wantErr: "", posts: 1},
		"sends an endless line":    {serve: respondRaw("HTTP/1.1 200 ", strings.Repeat("O", 1000)), want: inDoubt, wantErr: "", posts: 1},
		"sends 100 and falls mute": {serve: respondRaw("HTTP/1.1 100 Continue\r\n\r\n", ""), want: inDoubt, wantErr: late, posts: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			timeout := "5m"
			if f.wantErr == late || f.wantErr == "" {
				timeout = "3s"
			}
			f.test(t, timeout)
		})
	}
}

func hangs(r *rawServer, conn net.Conn) { <-r.closing }

// readsSlowly reads a byte now and then.
func readsSlowly(r *rawServer, conn net.Conn) {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-r.closing:
			return
		}
		if _, err := conn.Read(make([]byte, 1)); err != nil {
			return
		}
	}
}

// readThen reads a request and does something else than to answer.
func readThen(then func(net.Conn)) func(*rawServer, net.Conn) {
	return func(r *rawServer, conn net.Conn) {
		if r.readPost(bufio.NewReader(conn)) == nil {
			then(conn)
		}
	}
}

// What follows the status does not change what it said, and holds an attempt for a second, not for its timeout.
func TestAnswersWithoutMeasure(t *testing.T) {
	chunk := fmt.Sprintf("%x\r\n%s\r\n", 64<<10, strings.Repeat("z", 64<<10))
	for name, f := range map[string]fault{
		"chunks without end":      {serve: respondRaw("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", chunk), want: delivered, status: 200, posts: 1},
		"10 GiB":                  {serve: respondRaw("HTTP/1.1 200 OK\r\nContent-Length: 10737418240\r\n\r\n", chunk), want: delivered, status: 200, posts: 1},
		"a body that never comes": {serve: respondRaw("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", ""), want: delivered, status: 200, posts: 1},
		"a body that trickles":    {serve: trickles, want: refused, status: 500, wantErr: "500", posts: 1},
		"a body cut short":        {serve: readThen(func(c net.Conn) { _, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nab") }), want: delivered, status: 200, posts: 1},
		"a broken chunk":          {serve: respondRaw("HTTP/1.1 202 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", ""), want: delivered, status: 202, posts: 1},
		"204 with a body":         {serve: respondRaw("HTTP/1.1 204 No Content\r\nContent-Length: 5\r\n\r\nhello", ""), want: delivered, status: 204, posts: 1},
		"HTTP/1.0":                {serve: readThen(func(c net.Conn) { _, _ = io.WriteString(c, "HTTP/1.0 200 OK\r\n\r\nfine") }), want: delivered, status: 200, posts: 1},
		"100, 103 and 200":        {serve: respondRaw("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", ""), want: delivered, status: 200, posts: 1},
		"another protocol":        {serve: respondRaw("HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\n", ""), want: refused, status: 101, wantErr: "101", posts: 1},
		"an early refusal":        {serve: respondsEarly, data: strings.Repeat("x", 8<<20), want: refused, status: 413, wantErr: "413 Request Entity Too Large"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if o := f.test(t, "5m"); len(o.body) > 2048 {
				t.Errorf("kept %d bytes", len(o.body))
			}
		})
	}
}

func trickles(r *rawServer, conn net.Conn) {
	if r.readPost(bufio.NewReader(conn)) != nil {
		return
	}
	_, err := io.WriteString(conn, "HTTP/1.1 500 Oh\r\nContent-Length: 1000\r\n\r\n")
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for err == nil {
		select {
		case <-tick.C:
			_, err = io.WriteString(conn, ".")
		case <-r.closing:
			return
		}
	}
}

// respondsEarly answers when it has seen no more than the head of a request.
func respondsEarly(_ *rawServer, conn net.Conn) {
	if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
		_, _ = io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
		readUntilClosed(conn)
	}
}

// An answer is kept for the log as it came: not unpacked, cut to log_response_bytes, and as text.
func TestKeptAnswer(t *testing.T) {
	t.Parallel()
	var bomb bytes.Buffer
	packer := gzip.NewWriter(&bomb)
	_, _ = packer.Write(make([]byte, 64<<20))
	_ = packer.Close()
	rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		_, _ = w.Write(bomb.Bytes())
	})
	o := senderTo(t, rec.URL, "").try(t.Context())
	if o.expect(t, delivered, ""); len(o.body) > 3*2048 || !strings.HasPrefix(o.body, "\x1f\uFFFD") {
		t.Errorf("%d bytes: %.20q", len(o.body), o.body)
	}
	rec = newReceiver(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "no such customer") })
	if o := senderTo(t, rec.URL, `, "log_response_bytes": 7`).try(t.Context()); o.body != "no such" {
		t.Errorf("kept %q", o.body)
	}
	if o := senderTo(t, rec.URL, `, "log_response_bytes": 0`).try(t.Context()); o.body != "" {
		t.Errorf("kept %q", o.body)
	}
}

// A redirect is a refusal: nothing goes to where it points, least of all credentials.
func TestRedirects(t *testing.T) {
	other := newReceiver(t, respondStatus(http.StatusOK))
	for _, code := range []int{301, 302, 303, 307, 308} {
		for _, location := range []string{other.URL + "/login?key=hush", "", "/again", "//%zz"} {
			rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header()["Location"] = []string{location}
				w.WriteHeader(code)
			})
			s := senderTo(t, rec.URL+"/again", `, "auth": {"type": "bearer", "token": "t"}`)
			o := s.try(t.Context())
			o.expect(t, refused, fmt.Sprint(code))
			if o.status != code || len(rec.requests) != 1 || len(other.requests) != 0 || strings.Contains(o.err.Error(), "hush") {
				t.Errorf("%d to %q: %d requests, %d to the other, %v", code, location, len(rec.requests), len(other.requests), o.err)
			}
		}
	}
}
