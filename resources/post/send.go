package post

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/build"
	"github.com/drm-cluster/drm/resources"
)

const (
	// maxAnswer limits how much of a response body is read.
	maxAnswer = 64 << 10
	// maxLinger limits each wait for a server that has begun its response.
	maxLinger = time.Second
	// maxTries limits the connections on which a request is tried while the server certainly has not processed it.
	maxTries = 10
)

// userAgent is sent with requests that have no User-Agent of their own.
var userAgent = []string{"drm/" + build.This().Version}

// Answer is a server's response.
type Answer struct {
	Status int
	Header http.Header
	Body   []byte // at most the first 64 KiB; unless the target has a success expression, only what came within a second

	// Accepted reports whether the receiver took the message: by the target's success expression, or else by a 2xx
	// status. Only Post sets it.
	Accepted bool
	// Unclear is set if the status is 2xx but the success expression can't decide. The receiver may have the message.
	Unclear error

	cut     bool // Body is incomplete
	request progress
}

// Error is the reason why there is no answer.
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
	mode        string // Target.Connection for a delivery, modeFetch, or empty
	needsBody   bool   // wait for the response body as long as the context allows
}

// repeatable reports whether net/http may send the request again, even if the server has processed it.
func (r *request) repeatable() bool {
	return (r.mode == "" || r.mode == modeFetch) && (r.method == http.MethodGet || r.method == http.MethodOptions)
}

// do makes a request and reads the start of the response body.
func (p *Poster) do(ctx context.Context, r *request) (*Answer, error) {
	resp, x, err := p.send(ctx, r)
	if err != nil {
		return nil, err
	}
	defer x.end()
	defer resp.Body.Close()
	if resp.StatusCode < http.StatusBadRequest && !x.snapshot().declined() {
		x.awaitWrite() // noteResponse doesn't wait after "100 Continue", and can't for HTTP/2's flow control
	}
	a := &Answer{Status: resp.StatusCode, Header: resp.Header}
	if resp.ContentLength != 0 && a.Status != http.StatusSwitchingProtocols { // after 101 comes no body, and no end
		if !r.needsBody && (r.mode == "" || p.target.Success.Empty()) {
			defer time.AfterFunc(maxLinger, x.end).Stop()
		}
		a.Body, err = io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
		a.Body, a.cut = a.Body[:min(len(a.Body), maxAnswer)], err != nil || len(a.Body) > maxAnswer
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.finished, x.closed = !a.cut, true
	a.request = x.progress
	return a, nil
}

// send makes a request and returns when the status is known. The caller closes the response body and ends the exchange.
//
// A request is tried on another connection only if the server certainly has not processed it: a kept connection ended
// before the request was written, or an HTTP/2 server sent GOAWAY or REFUSED_STREAM.
func (p *Poster) send(ctx context.Context, r *request) (*http.Response, *exchange, error) {
	if r.header["User-Agent"] == nil {
		r.header["User-Agent"] = userAgent
	}
	for try := 1; ; try++ {
		if err := resources.Cause(ctx); err != nil {
			return nil, nil, p.failed(r.url, err, false)
		}
		x, req, err := newExchange(ctx, r)
		if err == nil {
			var resp *http.Response
			if resp, err = p.pool.roundTrip(r.mode, req); err == nil {
				return resp, x, nil
			}
		}
		x.end()
		state := x.snapshot()
		unprocessed := state.resend && !state.http1
		switch {
		case unprocessed:
			err = errors.New("the server closed the connection, or refused the stream, before it looked at the request")
		case state.resend:
			err = errResend
		case state.conn != nil && isClosedBeforeWrite(err):
			state.sent, err = false, readCloseReason(state.conn)
		}
		sent := state.sent && !unprocessed && !isCertificateAlert(err)
		if sent || !unprocessed && !state.reused || try == maxTries {
			return nil, nil, p.failed(r.url, preferCause(ctx, err), sent)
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

// certificateAlerts are the TLS alerts that refuse a client's certificate (RFC 8446, section 6.2).
var certificateAlerts = []tls.AlertError{42, 43, 44, 45, 46, 48, 49, 116}

// isCertificateAlert reports whether the server refused the client's certificate, and so has read no request. With TLS
// 1.3 that alert arrives after the handshake, when the request may already be written.
func isCertificateAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) &&
		slices.ContainsFunc(certificateAlerts, func(a tls.AlertError) bool { return a.Error() == op.Err.Error() })
}

// failed returns an Error. It unwraps a url.Error, which would show the whole URL with its secrets.
func (p *Poster) failed(to string, err error, sent bool) error {
	var whole *url.Error
	if errors.As(err, &whole) {
		err = whole.Err
	}
	return &Error{URL: p.target.Secrets.RedactURL(to), Err: resources.ExplainTLS(err), Sent: sent}
}
