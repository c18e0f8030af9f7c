package redisconn

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// SmallReply is the size up to which a reply asks for no room; see Conn.AskForRoom.
	SmallReply = 4 << 10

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
	*idleTimeoutConn
	plain     net.Conn // the connection underneath TLS
	in        *bufio.Reader
	limits    atomic.Pointer[Limits]
	awaitRoom func(size, limit int) error // see Conn.AskForRoom; may be nil

	// Used only by the reading goroutine.
	limit       Limits // for the current reply
	pendingLine []byte // part of a header line that is yet to be returned
	bodyLeft    int64  // bytes of a string, including CRLF, that are yet to be returned
	skipLeft    int64  // bytes of a string, including CRLF, that are yet to be skipped
	openArrays  []int  // remaining elements of each unfinished array
	replyBytes  int64  // string bytes in the current reply
	elements    int    // array elements in the current reply
	granted     int64  // the size up to which the current reply may be read without asking for room
}

func newLimitConn(c, plain net.Conn) *limitConn {
	idle := &idleTimeoutConn{Conn: c}
	w := &limitConn{idleTimeoutConn: idle, plain: plain, in: bufio.NewReaderSize(idle, readBufferSize)}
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
		return !c.needsRoom()
	}
	at, _ := c.in.Peek(c.in.Buffered()) // never fails
	return len(at) > 0 && (c.bodyLeft > 0 || c.skipLeft > 0 || bytes.IndexByte(at, '\n') >= 0)
}

func (c *limitConn) needsRoom() bool { return c.awaitRoom != nil && c.replyBytes > c.granted }

// step processes the next bytes: it waits for room for them, copies them to p, skips them, or parses a header line.
func (c *limitConn) step(p []byte) (n int, err error) {
	switch {
	case c.needsRoom(): // before the header of a string, for which the library allocates
		c.granted = c.replyBytes + SmallReply
		if err = c.awaitRoom(int(c.granted), int(c.limit.Reply+SmallReply)); err == nil && c.timeout > 0 {
			err = c.Conn.SetReadDeadline(time.Now().Add(c.timeout)) // the wait is not the server's
		}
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
		c.limit, c.replyBytes, c.elements, c.granted = *c.limits.Load(), 0, 0, SmallReply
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
