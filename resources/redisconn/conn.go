package redisconn

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gomodule/redigo/redis"
)

// ReplyError is an error reply from the server, with a hint on how to fix it.
type ReplyError struct {
	Code string // the first word, such as NOAUTH
	Text string // the rest; may be empty

	login bool // the reply was to AUTH
	hint  string
}

// Error returns the server's message and the hint.
func (e *ReplyError) Error() string {
	text := "the server replied " + strings.TrimSpace(e.Code+" "+e.Text)
	if e.hint != "" {
		text += "; " + e.hint
	}
	return text
}

var hints = map[string]string{
	"NOAUTH":     "set password",
	"NOPERM":     "the user lacks this permission: see ACL SETUSER",
	"LOADING":    "the server is still loading its data",
	"MASTERDOWN": "the server is a replica that has lost its master",
	"READONLY":   "the server is a replica: name the master in url, or use sentinel",
}

// toReplyError converts an error reply to a *ReplyError. It returns other errors unchanged.
func toReplyError(err error) error {
	var reply redis.Error
	if !errors.As(err, &reply) {
		return err
	}
	code, text, _ := strings.Cut(string(reply), " ")
	return &ReplyError{Code: code, Text: text, hint: hints[code]}
}

// Do sends a command and returns its reply. An error reply is returned as a *ReplyError and leaves the connection
// usable. After any other error the connection is broken.
func (c *Conn) Do(command string, args ...any) (any, error) {
	reply, err := c.ConnWithTimeout.Do(command, args...)
	return reply, toReplyError(err)
}

// Receive returns the next reply or pushed message. Errors are the same as for Do.
func (c *Conn) Receive() (any, error) {
	reply, err := c.ConnWithTimeout.Receive()
	return reply, toReplyError(err)
}

// ReceiveWithTimeout is like Receive, but overrides the connection's timeout.
func (c *Conn) ReceiveWithTimeout(d time.Duration) (any, error) {
	reply, err := c.ConnWithTimeout.ReceiveWithTimeout(d)
	return reply, toReplyError(err)
}

// Code returns the first word of an error reply, such as NOPERM, or "" if err is not an error reply.
func Code(err error) string {
	var reply *ReplyError
	if errors.As(toReplyError(err), &reply) {
		return reply.Code
	}
	return ""
}

// IsLogin reports whether err means that authentication failed or is required.
func IsLogin(err error) bool {
	var reply *ReplyError
	return errors.As(toReplyError(err), &reply) && (reply.login || reply.Code == "NOAUTH")
}

// Moved returns the address (host:port) in a cluster's MOVED redirect. from is the address of the server that replied.
func Moved(err error, from string) (addr string, ok bool) {
	addr, asking := Elsewhere(err, from)
	return addr, addr != "" && !asking
}

// Elsewhere is like Moved, but also accepts an ASK redirect and then sets asking: the slot is migrating, and addr
// accepts a command for it only after ASKING. addr is empty if err is not a redirect.
func Elsewhere(err error, from string) (addr string, asking bool) {
	var reply *ReplyError
	if !errors.As(toReplyError(err), &reply) || reply.Code != "MOVED" && reply.Code != "ASK" {
		return "", false
	}
	_, to, _ := strings.Cut(reply.Text, " ") // skip the slot number
	colon := strings.LastIndexByte(to, ':')  // an IPv6 address has no brackets here
	if colon < 0 {
		return "", false
	}
	host, port := to[:colon], to[colon+1:]
	if host == "" { // the server does not know its own address
		if host, _, err = net.SplitHostPort(from); err != nil {
			return "", false
		}
	}
	addr, ok := joinAddress(host, port)
	return addr, ok && reply.Code == "ASK"
}

// joinAddress joins a host and a port that a server has sent, and reports whether they are valid.
func joinAddress(host, port string) (addr string, ok bool) {
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || strings.ContainsAny(host, "[]") {
		return "", false
	}
	return net.JoinHostPort(host, port), true
}

const (
	readBufferSize = 4 << 10 // also limits the length of a line, such as an error
	maxDigits      = 12      // in an announced length
	maxDepth       = 8       // of nested arrays
	// maxElements limits the total number of array elements in one reply. Each costs 16 bytes in addition to its
	// content.
	maxElements = 1 << 20
)

// Limits bounds the size of a server's replies. A string that exceeds a limit is skipped and read as nil, and the
// connection stays usable.
type Limits struct {
	// String is the maximum length of one string in bytes.
	String int64
	// Reply is the maximum total length of the strings in one reply. The string that exceeds it and all later ones are
	// skipped.
	Reply int64
}

var defaultLimits = Limits{String: 1 << 20, Reply: 4 << 20}

// limitConn enforces Limits on the RESP2 stream before the client library parses it, because the library allocates
// whatever length the server announces.
type limitConn struct {
	net.Conn
	plain  net.Conn // the connection underneath TLS
	in     *bufio.Reader
	limits atomic.Pointer[Limits]

	// Used only by the reading goroutine.
	limit       Limits // for the current reply
	pendingLine []byte // part of a header line that is yet to be returned
	bodyLeft    int64  // bytes of a string, including CRLF, that are yet to be returned
	skipLeft    int64  // bytes of a string, including CRLF, that are yet to be skipped
	openArrays  []int  // remaining elements of each unfinished array
	replyBytes  int64  // string bytes in the current reply
	elements    int    // array elements in the current reply
}

// idleTimeoutConn turns a read deadline into an idle timeout, because a whole reply may take long over a slow link. Any
// received data extends the deadline.
type idleTimeoutConn struct {
	net.Conn
	timeout time.Duration // 0 means none
}

// SetReadDeadline implements net.Conn.
func (p *idleTimeoutConn) SetReadDeadline(t time.Time) error {
	p.timeout = 0
	if !t.IsZero() {
		p.timeout = max(time.Until(t), 1) // 0 would disable the timeout
	}
	return p.Conn.SetReadDeadline(t)
}

// Read implements net.Conn.
func (p *idleTimeoutConn) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	if n > 0 && p.timeout > 0 {
		_ = p.Conn.SetReadDeadline(time.Now().Add(p.timeout)) // if this fails, so does the next read
	}
	return n, err
}

func newLimitConn(c, plain net.Conn) *limitConn {
	c = &idleTimeoutConn{Conn: c}
	w := &limitConn{Conn: c, plain: plain, in: bufio.NewReaderSize(c, readBufferSize)}
	w.limits.Store(&defaultLimits)
	return w
}

// Close implements net.Conn. It closes the underlying connection without a TLS close alert, which could block on a
// server that does not read.
func (w *limitConn) Close() error { return w.plain.Close() }

// Read implements net.Conn. It returns all available data without waiting for more.
func (w *limitConn) Read(p []byte) (int, error) {
	n := 0
	for n < len(p) && (n == 0 || w.canProgress()) {
		m, err := w.step(p[n:])
		n += m
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// canProgress reports whether step can proceed without blocking.
func (w *limitConn) canProgress() bool {
	if len(w.pendingLine) > 0 {
		return true
	}
	at, _ := w.in.Peek(w.in.Buffered()) // never fails
	return len(at) > 0 && (w.bodyLeft > 0 || w.skipLeft > 0 || bytes.IndexByte(at, '\n') >= 0)
}

// step processes the next bytes: it copies them to p, skips them, or parses a header line.
func (w *limitConn) step(p []byte) (n int, err error) {
	switch {
	case len(w.pendingLine) > 0:
		n = copy(p, w.pendingLine)
		w.pendingLine = w.pendingLine[n:]
	case w.bodyLeft > 0:
		n, err = w.in.Read(p[:min(int64(len(p)), w.bodyLeft)])
		w.bodyLeft -= int64(n)
	case w.skipLeft > 0:
		var left int
		left, err = w.in.Discard(int(min(w.skipLeft, int64(max(1, w.in.Buffered())))))
		w.skipLeft -= int64(left)
	default:
		err = w.readHeader()
	}
	return n, err
}

// readHeader reads and checks the first line of a value.
func (w *limitConn) readHeader() error {
	line, err := w.in.ReadSlice('\n')
	switch {
	case errors.Is(err, bufio.ErrBufferFull):
		return fmt.Errorf("%w: it sent a line of more than %d bytes", errNotRedis, readBufferSize)
	case err != nil:
		return err
	}
	text, whole := bytes.CutSuffix(line, []byte("\r\n"))
	if !whole || len(text) == 0 {
		return protocolError(line)
	}
	if len(w.openArrays) == 0 {
		w.limit, w.replyBytes, w.elements = *w.limits.Load(), 0, 0
	}
	w.pendingLine = line
	switch text[0] {
	case '+', '-', ':':
		w.endValue()
		return nil
	case '$', '*':
		n, err := parseLength(text)
		switch {
		case err != nil:
			return err
		case n < 0: // nil
			w.endValue()
		case text[0] == '*':
			return w.beginArray(n)
		default:
			w.beginBulk(n)
		}
		return nil
	}
	return protocolError(line)
}

// beginBulk starts a string of n bytes, or replaces it with nil if it exceeds a limit.
func (w *limitConn) beginBulk(n int64) {
	switch {
	case n > w.limit.String:
		w.pendingLine, w.skipLeft = []byte("$-1\r\n"), n+2
	case n > w.limit.Reply-w.replyBytes:
		w.replyBytes = w.limit.Reply // skip the rest of the reply's strings too; see Limits
		w.pendingLine, w.skipLeft = []byte("$-1\r\n"), n+2
	default:
		w.replyBytes += n
		w.bodyLeft = n + 2
	}
	w.endValue()
}

// beginArray starts an array of n elements. It returns an error if the reply is too deeply nested or has too many
// elements.
func (w *limitConn) beginArray(n int64) error {
	if n == 0 {
		w.endValue()
		return nil
	}
	if len(w.openArrays) == maxDepth || n > int64(maxElements-w.elements) {
		return fmt.Errorf("%w: it announced more than %d elements, or too deeply nested arrays", errNotRedis, maxElements)
	}
	w.elements += int(n)
	w.openArrays = append(w.openArrays, int(n))
	return nil
}

// endValue completes a value, and every array whose last element it is.
func (w *limitConn) endValue() {
	for i := len(w.openArrays) - 1; i >= 0; i-- {
		w.openArrays[i]--
		if w.openArrays[i] > 0 {
			return
		}
		w.openArrays = w.openArrays[:i]
	}
}

// parseLength parses the length in a header line. -1 stands for nil.
func parseLength(line []byte) (int64, error) {
	digits := string(line[1:])
	if digits == "-1" {
		return -1, nil
	}
	n, err := strconv.ParseUint(digits, 10, 62)
	if err != nil || len(digits) > maxDigits {
		return 0, protocolError(line)
	}
	return int64(n), nil
}

var errNotRedis = errors.New("the server does not speak redis (RESP2) as expected")

// protocolError returns the error for data that is not RESP2. It quotes the first bytes, which often identify the peer.
func protocolError(line []byte) error {
	const shown = 40
	hint := ""
	if line[0] == 0x15 { // a TLS alert
		hint = "; does it require TLS (rediss://)?"
	}
	return fmt.Errorf("%w: it sent %q%s", errNotRedis, line[:min(len(line), shown)], hint)
}

// Conn is an authenticated connection. One goroutine may call Send and Flush while another calls Receive. Close may be
// called at any time from any goroutine, and unblocks the others. A Conn is not tied to a context; use
// context.AfterFunc to close it.
type Conn struct {
	redis.ConnWithTimeout

	Addr string // host:port of the server
	wire *limitConn
}

// SetLimits sets the size limits for replies that start after the call.
func (c *Conn) SetLimits(l Limits) { c.wire.limits.Store(&l) }
