package redisconn

import (
	"bufio"
	"bytes"
	"context"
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
	return reply, c.explainError(err)
}

// Receive returns the next reply or pushed message. Errors are the same as for Do.
func (c *Conn) Receive() (any, error) {
	reply, err := c.ConnWithTimeout.Receive()
	return reply, c.explainError(err)
}

// ReceiveWithTimeout is like Receive, but overrides the connection's timeout.
func (c *Conn) ReceiveWithTimeout(d time.Duration) (any, error) {
	reply, err := c.ConnWithTimeout.ReceiveWithTimeout(d)
	return reply, c.explainError(err)
}

// Send buffers a command.
func (c *Conn) Send(command string, args ...any) error {
	return c.explainError(c.ConnWithTimeout.Send(command, args...))
}

// Flush writes the buffered commands.
func (c *Conn) Flush() error { return c.explainError(c.ConnWithTimeout.Flush()) }

// explainError converts an error reply to a *ReplyError, and replaces any other error with the change of master, if
// there was one.
func (c *Conn) explainError(err error) error {
	if err != nil && c.tenure != nil && c.tenure.ctx.Err() != nil && Code(err) == "" {
		return context.Cause(c.tenure.ctx)
	}
	return toReplyError(err)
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
func (c *idleTimeoutConn) SetReadDeadline(t time.Time) error {
	c.timeout = 0
	if !t.IsZero() {
		c.timeout = max(time.Until(t), 1) // 0 would disable the timeout
	}
	return c.Conn.SetReadDeadline(t)
}

// Read implements net.Conn.
func (c *idleTimeoutConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && c.timeout > 0 {
		_ = c.Conn.SetReadDeadline(time.Now().Add(c.timeout)) // if this fails, so does the next read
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
func (c *limitConn) Close() error { return c.plain.Close() }

// Read implements net.Conn. It returns all available data without waiting for more.
func (c *limitConn) Read(p []byte) (int, error) {
	n := 0
	for n < len(p) && (n == 0 || c.canProgress()) {
		m, err := c.step(p[n:])
		n += m
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// canProgress reports whether step can proceed without blocking.
func (c *limitConn) canProgress() bool {
	if len(c.pendingLine) > 0 {
		return true
	}
	at, _ := c.in.Peek(c.in.Buffered()) // never fails
	return len(at) > 0 && (c.bodyLeft > 0 || c.skipLeft > 0 || bytes.IndexByte(at, '\n') >= 0)
}

// step processes the next bytes: it copies them to p, skips them, or parses a header line.
func (c *limitConn) step(p []byte) (n int, err error) {
	switch {
	case len(c.pendingLine) > 0:
		n = copy(p, c.pendingLine)
		c.pendingLine = c.pendingLine[n:]
	case c.bodyLeft > 0:
		n, err = c.in.Read(p[:min(int64(len(p)), c.bodyLeft)])
		c.bodyLeft -= int64(n)
	case c.skipLeft > 0:
		var left int
		left, err = c.in.Discard(int(min(c.skipLeft, int64(max(1, c.in.Buffered())))))
		c.skipLeft -= int64(left)
	default:
		err = c.readHeader()
	}
	return n, err
}

// readHeader reads and checks the first line of a value.
func (c *limitConn) readHeader() error {
	line, err := c.in.ReadSlice('\n')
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
	if len(c.openArrays) == 0 {
		c.limit, c.replyBytes, c.elements = *c.limits.Load(), 0, 0
	}
	c.pendingLine = line
	switch text[0] {
	case '+', '-', ':':
		c.endValue()
		return nil
	case '$', '*':
		n, err := parseLength(text)
		switch {
		case err != nil:
			return err
		case n < 0: // nil
			c.endValue()
		case text[0] == '*':
			return c.beginArray(n)
		default:
			c.beginBulk(n)
		}
		return nil
	}
	return protocolError(line)
}

// beginBulk starts a string of n bytes, or replaces it with nil if it exceeds a limit.
func (c *limitConn) beginBulk(n int64) {
	switch {
	case n > c.limit.String:
		c.pendingLine, c.skipLeft = []byte("$-1\r\n"), n+2
	case n > c.limit.Reply-c.replyBytes:
		c.replyBytes = c.limit.Reply // skip the rest of the reply's strings too; see Limits
		c.pendingLine, c.skipLeft = []byte("$-1\r\n"), n+2
	default:
		c.replyBytes += n
		c.bodyLeft = n + 2
	}
	c.endValue()
}

// beginArray starts an array of n elements. It returns an error if the reply is too deeply nested or has too many
// elements.
func (c *limitConn) beginArray(n int64) error {
	if n == 0 {
		c.endValue()
		return nil
	}
	if len(c.openArrays) == maxDepth || n > int64(maxElements-c.elements) {
		return fmt.Errorf("%w: it announced more than %d elements, or too deeply nested arrays", errNotRedis, maxElements)
	}
	c.elements += int(n)
	c.openArrays = append(c.openArrays, int(n))
	return nil
}

// endValue completes a value, and every array whose last element it is.
func (c *limitConn) endValue() {
	for i := len(c.openArrays) - 1; i >= 0; i-- {
		c.openArrays[i]--
		if c.openArrays[i] > 0 {
			return
		}
		c.openArrays = c.openArrays[:i]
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
	hint, start := "", string(line)
	if len(line) > shown {
		start = start[:shown] + "…"
	}
	if line[0] == 0x15 { // a TLS alert
		hint = "; does it require TLS (rediss://)?"
	}
	return fmt.Errorf("%w: it sent %q%s", errNotRedis, start, hint)
}

// Conn is an authenticated connection. One goroutine may call Send and Flush while another calls Receive. Close may be
// called at any time from any goroutine, and unblocks the others. A Conn is not tied to a context; use
// context.AfterFunc to close it.
type Conn struct {
	redis.ConnWithTimeout

	Addr string // host:port of the server
	wire *limitConn

	tenure  *masterTenure // nil unless the connection was made through sentinels
	release *func()       // if not nil, releases the watcher, once; a pointer keeps Conn comparable
}

// Close closes the connection. The last connection to a server also stops its watcher, and waits for it.
func (c *Conn) Close() error {
	if c.release != nil {
		defer (*c.release)()
	}
	return c.ConnWithTimeout.Close()
}

// SetLimits sets the size limits for replies that start after the call.
func (c *Conn) SetLimits(l Limits) { c.wire.limits.Store(&l) }
