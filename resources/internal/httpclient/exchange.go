package httpclient

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

const (
	// maxResponseBody limits how much of a response body is read.
	maxResponseBody = 64 << 10
	// maxLinger limits each wait for a server that has begun its response.
	maxLinger = time.Second
	// maxTries limits the connections on which a request is tried while the server certainly has not processed it.
	maxTries = 10
)

// userAgent is sent with requests that have no User-Agent of their own.
var userAgent = []string{"drm/" + build.Current().Version}

// BufferedResponse is a server's response whose body has been read.
type BufferedResponse struct {
	Status int
	Header http.Header
	Body   []byte // at most the first 64 KiB; unless the target has a success expression, only what came within a second

	// Accepted reports whether the receiver took the message: by the target's success expression, or else by a 2xx
	// status. Only Post sets it.
	Accepted bool
	// Unclear is set if the status is 2xx but the success expression can't decide. The receiver may have the message.
	Unclear error
	// ToLogin reports whether the response redirects to the login page. It is then not Accepted. Only Post sets it.
	ToLogin bool

	truncated bool // Body is incomplete
	request   progress
}

// Error describes a request that got no usable response.
type Error struct {
	URL string // without query
	Err error  // no secrets
	// Sent reports whether the server may have the complete request, and may have acted on it.
	Sent bool
}

// Error names the URL and the reason.
func (e *Error) Error() string { return fmt.Sprintf("call %s: %v", e.URL, e.Err) }

// Unwrap returns the reason.
func (e *Error) Unwrap() error { return e.Err }

// request is one request with all its headers.
type request struct {
	method, url string
	header      http.Header
	body        []byte
	mode        string      // Target.Connection for a delivery, modeFetch, modeStream, or empty
	needsBody   bool        // wait for the response body as long as the context allows
	isMessage   bool        // the request is made by Post
	isRefresh   bool        // the request is a login with a refresh token
	hasClient   bool        // the request is a refresh that also identifies a client
	turn        *limit.Turn // at its server; nil for Fetch, whose caller has it

	beforeWrite func() (onWrite func(), err error) // Message.BeforeWrite
}

// repeatable reports whether net/http may send the request again, even if the server has processed it.
func (r *request) repeatable() bool {
	return (r.mode == "" || r.mode == modeFetch || r.mode == modeStream) && (r.method == http.MethodGet || r.method == http.MethodOptions)
}

// do makes a request and reads the start of the response body.
func (c *Client) do(ctx context.Context, r *request) (*BufferedResponse, error) {
	resp, x, err := c.send(ctx, r)
	if err != nil {
		return nil, err
	}
	defer x.end()
	defer resp.Body.Close()
	if resp.StatusCode < http.StatusBadRequest && !x.snapshot().declined() {
		// The request may still be incomplete. noteResponse doesn't wait for it with expect_continue. With HTTP/2, its
		// wait blocks the goroutine that reads the server's window updates, so a large body can't finish there.
		x.awaitWrite()
	}
	response := &BufferedResponse{Status: resp.StatusCode, Header: resp.Header}
	if resp.ContentLength != 0 && response.Status != http.StatusSwitchingProtocols { // after 101 comes no body, and no end
		if !r.needsBody && (r.mode == "" || c.target.Success.Empty()) {
			defer time.AfterFunc(maxLinger, x.end).Stop()
		}
		response.Body, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseBody+1))
		x.retireIfInterrupted(err)
		response.Body, response.truncated = response.Body[:min(len(response.Body), maxResponseBody)], err != nil || len(response.Body) > maxResponseBody
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.finished, x.closed = !response.truncated, true
	response.request = x.progress
	return response, nil
}

// send makes a request and returns when the status is known. The caller closes the response body and ends the exchange.
func (c *Client) send(ctx context.Context, r *request) (*http.Response, *exchange, error) {
	if r.header["User-Agent"] == nil {
		r.header["User-Agent"] = userAgent
	}
	if run := c.pools.sample; run != nil {
		return c.sendToSample(ctx, run, r)
	}
	if c.forwarding != nil && strings.HasPrefix(strings.ToLower(r.url), "http:") {
		return c.sendPlain(ctx, r)
	}
	return c.sendOn(ctx, c.pool, r)
}

// sendOn is send on the connections of one pool.
//
// A request is tried on another connection only if the server certainly has not processed it: a kept connection ended
// before the request was written, or an HTTP/2 server sent GOAWAY, REFUSED_STREAM or HTTP_1_1_REQUIRED. The exception is
// a poll, whose kept connection the server may be closing for idleness at that moment.
func (c *Client) sendOn(ctx context.Context, pool *pool, r *request) (*http.Response, *exchange, error) {
	for try := 1; ; try++ {
		if err := fence.Cause(ctx); err != nil {
			return nil, nil, c.newError(r.url, err, false)
		}
		x, req, err := newExchange(ctx, r)
		if err == nil {
			if pool.Forward {
				useAbsoluteForm(req.URL)
			}
			var resp *http.Response
			if resp, err = pool.roundTrip(r.mode, req); err == nil {
				return resp, x, nil
			}
		}
		x.retireIfInterrupted(err)
		x.end()
		state := x.snapshot()
		unprocessed := pool.downgradeIfRequired(x, err) || state.resend && !state.http1
		switch {
		case state.withheld != nil:
			return nil, nil, c.newError(r.url, state.withheld, false)
		case unprocessed:
			err = errors.New("the server closed the connection, or refused the stream, before it processed the request")
		case state.resend:
			err = errResend
		case state.conn != nil && isClosedBeforeWrite(err):
			state.sent, err = false, readCloseReason(state.conn)
		}
		sent := state.sent && !unprocessed && !isCertificateAlert(err)
		wasClosedIdle := r.mode == modeFetch && try == 1 && state.http1 && !state.gotResponse && !fence.Ended(ctx)
		if sent && !wasClosedIdle || !unprocessed && !state.reused || try == maxTries {
			return nil, nil, c.newError(r.url, fence.PreferCauseIfEnded(ctx, err), sent)
		}
	}
}

// isClosedBeforeWrite reports whether an HTTP/2 connection was closed before the request was written in full: before
// its first stream, or before a frame of the body. The client doesn't export these errors, and they omit the reason.
func isClosedBeforeWrite(err error) bool {
	return err.Error() == "http2: client conn could not be established" || err.Error() == "http2: client conn is closed"
}

// readCloseReason returns the certificate alert that has ended a connection, or else a general error. A tls.Conn
// repeats the error of its last read. net/http must have given the connection up, because a read consumes its data.
func readCloseReason(conn net.Conn) error {
	if _, err := conn.Read(make([]byte, 1)); isCertificateAlert(err) {
		return err
	}
	return errors.New("the connection was closed before the request was written")
}

// certificateAlerts are the TLS alerts that refuse a client's certificate (RFC 8446, section 6.2). TLS 1.2 reports a
// missing one as 40, handshake_failure.
var certificateAlerts = []tls.AlertError{40, 42, 43, 44, 45, 46, 48, 49, 116}

// isCertificateAlert reports whether the server refused the client's certificate, and so has processed no request. With
// TLS 1.3, or in a renegotiation, that alert arrives when the request may already be written.
func isCertificateAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) &&
		slices.ContainsFunc(certificateAlerts, func(a tls.AlertError) bool { return a.Error() == op.Err.Error() })
}

// newError returns an *Error for a request to the URL to. It unwraps a url.Error, which would show the whole URL with
// its secrets.
func (c *Client) newError(to string, err error, sent bool) error {
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		err = urlErr.Err
	}
	return &Error{URL: c.target.Description.RedactURL(to), Err: egress.ExplainTLS(err), Sent: sent}
}

// exchange observes one request while net/http sends it. It tracks two facts that net/http does not report: whether the
// server may have the complete request, and whether the whole body was written. It is also the request's body.
type exchange struct {
	*request
	ctx    context.Context // the caller's; its Err may read a clock
	active context.Context // ends with the exchange
	cancel context.CancelFunc

	handoff  atomic.Pointer[net.Conn] // see dialHTTP2
	writeEnd chan struct{}            // closed when no more of the request will be written
	watch    connWatch

	mu sync.Mutex
	progress
}

// progress is the state of an exchange.
type progress struct {
	conn                     net.Conn // the last one that net/http has chosen
	connected, reused, http1 bool

	onWrite  func() // from beforeWrite, or nil
	withheld error  // from beforeWrite

	expect      bool // the body waits for "100 Continue"
	read        int  // bytes of the body that net/http has read
	sent        bool // the last byte of the request may have left
	written     bool // the last byte has left
	stopped     bool // writeEnd is closed
	resend      bool // net/http wanted to send the request again
	gotResponse bool // the first byte of a response has arrived
	gotContinue bool // "100 Continue" has arrived
	finished    bool // the response was read
	closed      bool // the caller may reuse the body's memory
}

var errResend = errors.New("the server closed the connection or refused the stream")

type exchangeKey struct{}

// exchangeOf returns the exchange for which net/http dials.
func exchangeOf(ctx context.Context) *exchange { return ctx.Value(exchangeKey{}).(*exchange) }

// newExchange returns an exchange and its request for net/http. The caller must call end.
func newExchange(ctx context.Context, r *request) (*exchange, *http.Request, error) {
	x := &exchange{request: r, ctx: ctx, writeEnd: make(chan struct{})}
	x.active, x.cancel = context.WithCancel(ctx)
	//nolint:forbidigo // net/http gives a dialer only the context
	traced := httptrace.WithClientTrace(context.WithValue(x.active, exchangeKey{}, x), &httptrace.ClientTrace{
		GetConn: x.cancelRepeat, GotConn: x.attachConn, WroteHeaders: x.noteHeaders, WroteRequest: x.noteWrite,
		GotFirstResponseByte: x.noteResponse, Got100Continue: x.noteContinue,
	})
	req, err := http.NewRequestWithContext(traced, r.method, r.url, nil)
	if err != nil {
		return x, nil, err
	}
	req.Header = r.header
	if len(r.body) > 0 {
		req.Body, req.ContentLength, req.GetBody = x, int64(len(r.body)), x.refuseResend
	}
	return x, req, nil
}

func (x *exchange) snapshot() progress {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.progress
}

// end cancels the request. The body's memory is not read afterwards, and progress.sent can't become true.
func (x *exchange) end() {
	x.mu.Lock()
	x.closed = true
	x.mu.Unlock()
	x.cancel()
}

// discard ends the exchange without reading the body of its response.
func (x *exchange) discard(resp *http.Response) {
	_ = resp.Body.Close()
	x.end()
}

// retireIfInterrupted retires an HTTP/2 connection if err has ended a wait for the server after the caller gave up, as
// at a timeout. net/http closes an HTTP/1.1 connection in that case.
func (x *exchange) retireIfInterrupted(err error) {
	if err != nil && !errors.Is(err, io.EOF) && fence.Ended(x.ctx) {
		x.watch.retireConn()
	}
}

// cancelRepeat cancels the request if net/http looks for a second connection to send it again. It does so for a request
// without a body, for which it doesn't call refuseResend.
func (x *exchange) cancelRepeat(string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.connected && !x.repeatable() {
		x.resend, x.closed = true, true
		x.cancel()
	}
}

// attachConn records the connection that net/http has chosen.
func (x *exchange) attachConn(info httptrace.GotConnInfo) {
	x.cancelRepeat("")
	x.awaitPermission()
	conn, http1 := info.Conn.(*http1Conn)
	if http1 {
		conn.exchange.Store(x)
		conn.headers, conn.inBody = conn.headers[:0], false
	} else if secure, ok := info.Conn.(*tls.Conn); ok {
		x.watch.startTimer(secure)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.conn = info.Conn
	if x.checkOpen(!http1 && len(x.body) == 0) != nil {
		x.cancel()
		return
	}
	x.connected, x.reused, x.http1 = true, info.Reused, http1
	x.expect = http1 && x.mode == ExpectContinue && len(x.body) > 0
	x.sent = x.sent || !http1 && len(x.body) == 0
}

// awaitPermission calls beforeWrite, and closes the exchange if that fails. The server doesn't cause this wait, so the
// wait counts neither towards the request's timeout nor as the server's latency.
func (x *exchange) awaitPermission() {
	if x.beforeWrite == nil || x.snapshot().closed {
		return
	}
	defer limit.Pause(x.ctx)()
	began := time.Now()
	onWrite, err := x.beforeWrite()
	if x.turn.Discount(time.Since(began)); err != nil {
		x.turn.Cancel()
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.onWrite, x.withheld, x.closed = onWrite, err, x.closed || err != nil
}

// noteHeaders calls onWrite. The goroutine that has written the headers goes on to send them and the body.
func (x *exchange) noteHeaders() {
	if onWrite := x.snapshot().onWrite; onWrite != nil {
		onWrite()
	}
}

// refuseResend is the request's GetBody. It fails, so that only Client.sendOn can repeat a request, and not net/http.
func (x *exchange) refuseResend() (io.ReadCloser, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.resend = true
	return nil, errResend
}

// Read implements io.Reader for the body. It fails once the caller's context has ended by its clock, which fences a
// process that wakes from a pause.
func (x *exchange) Read(to []byte) (int, error) {
	if x.mode == ExpectContinue && x.snapshot().declined() {
		<-x.active.Done() // an error now would replace the response
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.read == len(x.body) {
		return 0, io.EOF
	}
	if err := x.checkOpen(!x.http1); err != nil {
		return 0, err
	}
	n := copy(to, x.body[x.read:])
	x.read += n
	x.sent = x.sent || !x.http1 && x.read == len(x.body)
	return n, nil
}

// Close implements io.Closer for the body.
func (*exchange) Close() error { return nil }

// declined reports whether the server has answered in place of "100 Continue".
func (p progress) declined() bool { return p.expect && p.gotResponse && !p.gotContinue && p.read == 0 }

// checkOpen returns an error if the exchange is closed. If last is set, it also checks the caller's context against the
// clock, in case the process was paused. That costs a system call, so only the last check before bytes leave sets last:
// http1Conn.Write for HTTP/1.1, and Read or attachConn for HTTP/2. The caller holds mu.
func (x *exchange) checkOpen(last bool) error {
	switch {
	case x.closed:
		return errResend
	case last:
		return fence.Cause(x.ctx)
	}
	return nil
}

// noteWrite records the end of an HTTP/2 request. With HTTP/1.1, net/http calls it before it flushes its buffer, so
// http1Conn reports the end instead.
func (x *exchange) noteWrite(info httptrace.WroteRequestInfo) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.http1 {
		x.stopWriting(info.Err == nil && x.sent)
	}
}

// stopWriting records that no more will be written. The caller holds mu.
func (x *exchange) stopWriting(written bool) {
	if !x.stopped {
		x.stopped, x.written = true, written
		close(x.writeEnd)
	}
}

func (x *exchange) noteContinue() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.gotContinue = true
}

// noteResponse holds a response back until the request is written. Some servers answer first and read the body
// afterwards, and net/http stops writing once it has read the response.
func (x *exchange) noteResponse() {
	x.mu.Lock()
	x.gotResponse = true
	expect := x.expect
	x.mu.Unlock()
	if !expect {
		x.awaitWrite()
	}
}

// awaitWrite returns when no more will be written, or when writing has stalled for maxLinger.
func (x *exchange) awaitWrite() {
	for last, now := -1, x.snapshot(); !now.stopped && now.read > last; last, now = now.read, x.snapshot() {
		select {
		case <-x.writeEnd:
		case <-x.active.Done():
			return
		case <-time.After(maxLinger):
		}
	}
}

// http1Conn is an HTTP/1.1 connection that reports to its exchange how much of the request net/http has written.
type http1Conn struct {
	net.Conn
	socket   *socket
	exchange atomic.Pointer[exchange] // the latest

	headers   []byte // the start of the request, until it is written
	inBody    bool   // the headers are written
	remaining int    // bytes of the body that are not written
}

// NetConn returns the connection below TLS.
func (c *http1Conn) NetConn() net.Conn { return c.socket }

// Write implements io.Writer. It joins the headers, which net/http flushes separately, with the start of the body. A
// small request then takes one system call and one packet, and leaves whole or not at all.
//
// Like socket.Write, it leaves it to the reader to report a broken connection. TLS fails a write once the reader has
// closed the connection, and that error would hide the reader's, such as an alert about the client's certificate.
func (c *http1Conn) Write(b []byte) (int, error) {
	x, n := c.exchange.Load(), len(b)
	if c.inBody {
		c.remaining -= n
	} else {
		c.headers = append(c.headers, b...)
		_, body, complete := bytes.Cut(c.headers, []byte("\r\n\r\n"))
		if !complete || len(body) == 0 && len(x.body) > 0 && x.mode != ExpectContinue {
			return n, nil
		}
		b, c.inBody, c.remaining = c.headers, true, len(x.body)-len(body)
	}
	x.mu.Lock()
	err := x.checkOpen(true)
	x.sent = x.sent || err == nil && c.remaining == 0
	x.mu.Unlock()
	if err != nil {
		return 0, err
	}
	_, err = c.Conn.Write(b)
	if failed := err != nil || c.socket.broken.Load(); failed || c.remaining == 0 {
		x.mu.Lock()
		x.sent = !failed
		x.stopWriting(!failed)
		x.mu.Unlock()
	}
	return n, nil
}

var copyBuffers = sync.Pool{New: func() any { return new([64 << 10]byte) }}

// ReadFrom implements io.ReaderFrom. Without it, net/http allocates a buffer for each body.
func (c *http1Conn) ReadFrom(body io.Reader) (int64, error) {
	b := copyBuffers.Get().(*[64 << 10]byte)
	defer copyBuffers.Put(b)
	return io.CopyBuffer(struct{ io.Writer }{c}, body, b[:])
}

// Close closes the connection. After an uninterrupted request with "Connection: close", it lets the server close first,
// so that no local port stays in TIME_WAIT.
func (c *http1Conn) Close() error {
	if x := c.exchange.Load(); x != nil && x.mode == Fresh {
		cutOff, p := fence.Ended(x.active), x.snapshot()
		c.socket.linger.Store(p.written && (p.finished || p.gotResponse && !cutOff))
	}
	return c.Conn.Close()
}
