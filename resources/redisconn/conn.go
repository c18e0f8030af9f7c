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

// ReplyError is an error that the server answered, with what the user may do about it.
type ReplyError struct {
	Code string // its first word, such as NOAUTH
	Text string // the rest; may be empty

	login bool // it was the answer to the password
	hint  string
}

// Error gives the server's words, and a hint.
func (e *ReplyError) Error() string {
	text := "the server answered " + strings.TrimSpace(e.Code+" "+e.Text)
	if e.hint != "" {
		text += "; " + e.hint
	}
	return text
}

var hints = map[string]string{
	"NOAUTH":     "give it a password",
	"NOPERM":     "its user may not do this: see ACL SETUSER",
	"LOADING":    "it has just started",
	"MASTERDOWN": "it is a replica that has lost its master",
	"READONLY":   "it is a replica: name the master in url, or use sentinel",
}

// toReplyError makes a *ReplyError of an error that the server answered. Other errors stay as they are.
func toReplyError(err error) error {
	var reply redis.Error
	if !errors.As(err, &reply) {
		return err
	}
	code, text, _ := strings.Cut(string(reply), " ")
	return &ReplyError{Code: code, Text: text, hint: hints[code]}
}

// Do sends a command and returns its answer. An error that the server answered is a *ReplyError, after which the
// connection can be used on; after any other it can't.
func (c *Conn) Do(command string, args ...any) (any, error) {
	reply, err := c.ConnWithTimeout.Do(command, args...)
	return reply, toReplyError(err)
}

// Receive returns the next reply, or what was pushed. Errors are as those of Do.
func (c *Conn) Receive() (any, error) {
	reply, err := c.ConnWithTimeout.Receive()
	return reply, toReplyError(err)
}

// ReceiveWithTimeout does as Receive, with another time-out than that of the connection.
func (c *Conn) ReceiveWithTimeout(d time.Duration) (any, error) {
	reply, err := c.ConnWithTimeout.ReceiveWithTimeout(d)
	return reply, toReplyError(err)
}

// Code returns the first word of an error that the server answered, such as NOPERM; "" if err is none.
func Code(err error) string {
	var reply *ReplyError
	if errors.As(toReplyError(err), &reply) {
		return reply.Code
	}
	return ""
}

// IsLogin tells whether an error means that the server does not let us in.
func IsLogin(err error) bool {
	var reply *ReplyError
	return errors.As(toReplyError(err), &reply) && (reply.login || reply.Code == "NOAUTH")
}

// Moved returns where (host:port) an error MOVED of a cluster sends us; from is the address of who answered it.
func Moved(err error, from string) (addr string, ok bool) {
	addr, asking := Elsewhere(err, from)
	return addr, addr != "" && !asking
}

// Elsewhere does as Moved, and also for an error ASK: the slot is being moved, and where it will be a command for it is
// taken only after the command ASKING. "" is nowhere.
func Elsewhere(err error, from string) (addr string, asking bool) {
	var reply *ReplyError
	if !errors.As(toReplyError(err), &reply) || reply.Code != "MOVED" && reply.Code != "ASK" {
		return "", false
	}
	_, to, _ := strings.Cut(reply.Text, " ") // the slot comes first
	colon := strings.LastIndexByte(to, ':')  // an IPv6 address has no brackets here
	if colon < 0 {
		return "", false
	}
	host, port := to[:colon], to[colon+1:]
	if host == "" { // a node that does not know its own address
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
	readBufferSize = 4 << 10 // and the longest line, such as an error
	maxDigits      = 12      // of an announced length
	maxDepth       = 8       // of arrays in arrays
	// maxElements bounds how many elements one reply has, all arrays together; each costs 16 bytes before its own are
	// counted.
	maxElements = 1 << 20
)

// Limits bound what is taken of a server's replies. A string beyond them is skipped and read as nil; the connection
// goes on.
type Limits struct {
	// String bounds the bytes of one string.
	String int64
	// Reply bounds the bytes of all strings of one reply. From the first that goes beyond it, all are left out.
	Reply int64
}

var defaultLimits = Limits{String: 1 << 20, Reply: 4 << 20}

// limitConn checks the lengths in replies (RESP2) before the library sees them, since that allocates whatever it is told.
type limitConn struct {
	net.Conn
	plain  net.Conn // below TLS
	in     *bufio.Reader
	limits atomic.Pointer[Limits]

	// Owned by the reading goroutine.
	limit       Limits // of the reply that is read
	pendingLine []byte // of a line that is still to be handed on
	bodyLeft    int64  // bytes of a string, with its line end, that are still to be handed on
	skipLeft    int64  // the same, to be skipped
	openArrays  []int  // how many elements are still to come of each array that has begun
	replyBytes  int64  // bytes of the reply's strings
	elements    int    // of the reply
}

// idleTimeoutConn is a connection whose read deadline bounds silence, not a whole reply, which may take long over a slow link.
// Whatever comes extends the deadline.
type idleTimeoutConn struct {
	net.Conn
	timeout time.Duration // 0: none
}

// SetReadDeadline implements net.Conn.
func (p *idleTimeoutConn) SetReadDeadline(t time.Time) error {
	p.timeout = 0
	if !t.IsZero() {
		p.timeout = max(time.Until(t), 1) // 0 would be none
	}
	return p.Conn.SetReadDeadline(t)
}

// Read implements net.Conn.
func (p *idleTimeoutConn) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	if n > 0 && p.timeout > 0 {
		_ = p.Conn.SetReadDeadline(time.Now().Add(p.timeout)) // if it fails, so does the next read
	}
	return n, err
}

func newLimitConn(c, plain net.Conn) *limitConn {
	c = &idleTimeoutConn{Conn: c}
	w := &limitConn{Conn: c, plain: plain, in: bufio.NewReaderSize(c, readBufferSize)}
	w.limits.Store(&defaultLimits)
	return w
}

// Close implements net.Conn. It ends the connection without a goodbye: that of TLS would wait for a server that reads
// nothing.
func (w *limitConn) Close() error { return w.plain.Close() }

// Read implements net.Conn. It returns as much as there is without waiting for more.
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

// canProgress tells whether some has something to do that needs no waiting.
func (w *limitConn) canProgress() bool {
	if len(w.pendingLine) > 0 {
		return true
	}
	at, _ := w.in.Peek(w.in.Buffered()) // never fails
	return len(at) > 0 && (w.bodyLeft > 0 || w.skipLeft > 0 || bytes.IndexByte(at, '\n') >= 0)
}

// step handles the next bytes: it hands them on, skips them, or checks a length.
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

// readHeader reads the line that begins a value.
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

// beginBulk begins a string of n bytes.
func (w *limitConn) beginBulk(n int64) {
	switch {
	case n > w.limit.String:
		w.pendingLine, w.skipLeft = []byte("$-1\r\n"), n+2
	case n > w.limit.Reply-w.replyBytes:
		w.replyBytes = w.limit.Reply // so that what follows is left out too, however short: see Limits
		w.pendingLine, w.skipLeft = []byte("$-1\r\n"), n+2
	default:
		w.replyBytes += n
		w.bodyLeft = n + 2
	}
	w.endValue()
}

// beginArray begins an array of n elements.
func (w *limitConn) beginArray(n int64) error {
	if n == 0 {
		w.endValue()
		return nil
	}
	if len(w.openArrays) == maxDepth || n > int64(maxElements-w.elements) {
		return fmt.Errorf("%w: it announced more than %d elements, or arrays in arrays in arrays", errNotRedis, maxElements)
	}
	w.elements += int(n)
	w.openArrays = append(w.openArrays, int(n))
	return nil
}

// endValue ends a value, and the arrays of which it was the last.
func (w *limitConn) endValue() {
	for i := len(w.openArrays) - 1; i >= 0; i-- {
		w.openArrays[i]--
		if w.openArrays[i] > 0 {
			return
		}
		w.openArrays = w.openArrays[:i]
	}
}

// parseLength reads the number of a line; -1 is nil.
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

// protocolError shows how it begins what is not RESP2: that often tells who is at the other end.
func protocolError(line []byte) error {
	const shown = 40
	hint := ""
	if line[0] == 0x15 { // an alert of TLS
		hint = "; does it want TLS (rediss://)?"
	}
	return fmt.Errorf("%w: it sent %q%s", errNotRedis, line[:min(len(line), shown)], hint)
}

// Conn is a connection that is logged in. One goroutine may call Send and Flush while another calls Receive; Close may
// be called at any time, by anybody, and ends what the others wait for. It does not end with a context:
// context.AfterFunc can close it.
type Conn struct {
	redis.ConnWithTimeout

	Addr string // host:port of the server
	wire *limitConn
}

// SetLimits changes how much is taken of the replies that begin from now on.
func (c *Conn) SetLimits(l Limits) { c.wire.limits.Store(&l) }
