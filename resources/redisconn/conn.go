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

// explain makes a *ReplyError of an error that the server answered. Other errors stay as they are.
func explain(err error) error {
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
	return reply, explain(err)
}

// Receive returns the next reply, or what was pushed. Errors are as those of Do.
func (c *Conn) Receive() (any, error) {
	reply, err := c.ConnWithTimeout.Receive()
	return reply, explain(err)
}

// ReceiveWithTimeout does as Receive, with another time-out than that of the connection.
func (c *Conn) ReceiveWithTimeout(d time.Duration) (any, error) {
	reply, err := c.ConnWithTimeout.ReceiveWithTimeout(d)
	return reply, explain(err)
}

// Code returns the first word of an error that the server answered, such as NOPERM; "" if err is none.
func Code(err error) string {
	var reply *ReplyError
	if errors.As(explain(err), &reply) {
		return reply.Code
	}
	return ""
}

// IsLogin tells whether an error means that the server does not let us in.
func IsLogin(err error) bool {
	var reply *ReplyError
	return errors.As(explain(err), &reply) && (reply.login || reply.Code == "NOAUTH")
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
	if !errors.As(explain(err), &reply) || reply.Code != "MOVED" && reply.Code != "ASK" {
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
	wireBuffer = 4 << 10 // and the longest line, such as an error
	maxDigits  = 12      // of an announced length
	maxDepth   = 8       // of arrays in arrays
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

var usualLimits = Limits{String: 1 << 20, Reply: 4 << 20}

// wire checks the lengths in replies (RESP2) before the library sees them, since that allocates whatever it is told.
type wire struct {
	net.Conn
	plain  net.Conn // below TLS
	in     *bufio.Reader
	limits atomic.Pointer[Limits]

	// Owned by the reading goroutine.
	limit    Limits // of the reply that is read
	head     []byte // of a line that is still to be handed on
	body     int64  // bytes of a string, with its line end, that are still to be handed on
	skip     int64  // the same, to be skipped
	open     []int  // how many elements are still to come of each array that has begun
	spent    int64  // bytes of the reply's strings
	elements int    // of the reply
}

// patient is a connection whose read deadline bounds silence, not a whole reply, which may take long over a slow link.
// Whatever comes extends the deadline.
type patient struct {
	net.Conn
	limit time.Duration // 0: none
}

// SetReadDeadline implements net.Conn.
func (p *patient) SetReadDeadline(t time.Time) error {
	if p.limit = 0; !t.IsZero() {
		p.limit = max(time.Until(t), 1) // 0 would be none
	}
	return p.Conn.SetReadDeadline(t)
}

// Read implements net.Conn.
func (p *patient) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	if n > 0 && p.limit > 0 {
		_ = p.Conn.SetReadDeadline(time.Now().Add(p.limit)) // if it fails, so does the next read
	}
	return n, err
}

func newWire(c, plain net.Conn) *wire {
	c = &patient{Conn: c}
	w := &wire{Conn: c, plain: plain, in: bufio.NewReaderSize(c, wireBuffer)}
	w.limits.Store(&usualLimits)
	return w
}

// Close implements net.Conn. It ends the connection without a goodbye: that of TLS would wait for a server that reads
// nothing.
func (w *wire) Close() error { return w.plain.Close() }

// Read implements net.Conn. It returns as much as there is without waiting for more.
func (w *wire) Read(p []byte) (int, error) {
	n := 0
	for n < len(p) && (n == 0 || w.ready()) {
		m, err := w.some(p[n:])
		n += m
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// ready tells whether some has something to do that needs no waiting.
func (w *wire) ready() bool {
	if len(w.head) > 0 {
		return true
	}
	at, _ := w.in.Peek(w.in.Buffered()) // never fails
	return len(at) > 0 && (w.body > 0 || w.skip > 0 || bytes.IndexByte(at, '\n') >= 0)
}

// some handles the next bytes: it hands them on, skips them, or checks a length.
func (w *wire) some(p []byte) (n int, err error) {
	switch {
	case len(w.head) > 0:
		n = copy(p, w.head)
		w.head = w.head[n:]
	case w.body > 0:
		n, err = w.in.Read(p[:min(int64(len(p)), w.body)])
		w.body -= int64(n)
	case w.skip > 0:
		var left int
		left, err = w.in.Discard(int(min(w.skip, int64(max(1, w.in.Buffered())))))
		w.skip -= int64(left)
	default:
		err = w.next()
	}
	return n, err
}

// next reads the line that begins a value.
func (w *wire) next() error {
	line, err := w.in.ReadSlice('\n')
	switch {
	case errors.Is(err, bufio.ErrBufferFull):
		return fmt.Errorf("%w: it sent a line of more than %d bytes", errNotRedis, wireBuffer)
	case err != nil:
		return err
	}
	text, whole := bytes.CutSuffix(line, []byte("\r\n"))
	if !whole || len(text) == 0 {
		return garbage(line)
	}
	if len(w.open) == 0 {
		w.limit, w.spent, w.elements = *w.limits.Load(), 0, 0
	}
	w.head = line
	switch text[0] {
	case '+', '-', ':':
		w.done()
		return nil
	case '$', '*':
		n, err := length(text)
		switch {
		case err != nil:
			return err
		case n < 0: // nil
			w.done()
		case text[0] == '*':
			return w.array(n)
		default:
			w.bulk(n)
		}
		return nil
	}
	return garbage(line)
}

// bulk begins a string of n bytes.
func (w *wire) bulk(n int64) {
	switch {
	case n > w.limit.String:
		w.head, w.skip = []byte("$-1\r\n"), n+2
	case n > w.limit.Reply-w.spent:
		w.spent = w.limit.Reply // so that what follows is left out too, however short: see Limits
		w.head, w.skip = []byte("$-1\r\n"), n+2
	default:
		w.spent += n
		w.body = n + 2
	}
	w.done()
}

// array begins an array of n elements.
func (w *wire) array(n int64) error {
	if n == 0 {
		w.done()
		return nil
	}
	if len(w.open) == maxDepth || n > int64(maxElements-w.elements) {
		return fmt.Errorf("%w: it announced more than %d elements, or arrays in arrays in arrays", errNotRedis, maxElements)
	}
	w.elements += int(n)
	w.open = append(w.open, int(n))
	return nil
}

// done ends a value, and the arrays of which it was the last.
func (w *wire) done() {
	for i := len(w.open) - 1; i >= 0; i-- {
		if w.open[i]--; w.open[i] > 0 {
			return
		}
		w.open = w.open[:i]
	}
}

// length reads the number of a line; -1 is nil.
func length(line []byte) (int64, error) {
	digits := string(line[1:])
	if digits == "-1" {
		return -1, nil
	}
	n, err := strconv.ParseUint(digits, 10, 62)
	if err != nil || len(digits) > maxDigits {
		return 0, garbage(line)
	}
	return int64(n), nil
}

var errNotRedis = errors.New("the server does not speak redis (RESP2) as expected")

// garbage shows how it begins what is not RESP2: that often tells who is at the other end.
func garbage(line []byte) error {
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
	wire *wire
}

// SetLimits changes how much is taken of the replies that begin from now on.
func (c *Conn) SetLimits(l Limits) { c.wire.limits.Store(&l) }
