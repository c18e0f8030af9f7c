package websocket

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Buffer sizes of a connection. The read buffer lives as long as the connection, so it is small; longer frames bypass
// it. The write buffer is held only during a write.
const (
	readBufferSize  = 512
	writeBufferSize = 1 << 10
)

// dial connects, performs the WebSocket handshake, and checks the negotiated subprotocol.
func (sock *socket) dial() (conn *websocket.Conn, transport *wireConn, cause *failure) {
	to, cause := sock.resolveTarget()
	if cause != nil {
		return nil, nil, cause
	}
	var opened *wireConn
	defer func() {
		sock.resume.recordDial(to, cause)
		if cause != nil && opened != nil {
			opened.release()
		}
	}()
	sent, err := sock.buildHeader(to)
	if err != nil {
		return nil, nil, dialFailure(err)
	}
	offered, err := sock.fillSubprotocols(to, sent.token.Value)
	if err != nil {
		return nil, nil, dialFailure(err)
	}
	if sock.httpClients != nil { // the server may quote them when the connection ends, long after they were replaced
		sock.feed.Tokens.Secrets.Add("handshake", sent.header.Get(sock.spec.Auth.Header()), sent.header.Get("Cookie"), sent.token.Value)
	}
	if to.url != sock.url.Outline {
		sock.feed.Tokens.Secrets.AddFrom("url", to.url)
	}
	conn, resp, err := sock.shakeHands(to.url, sent.header, offered, &opened)
	switch {
	case errors.Is(err, websocket.ErrBadHandshake):
		return nil, nil, sock.handleRefusal(to, sent, resp)
	case err != nil && resp != nil: // only the compression is wrong: the library requires no_context_takeover on both sides
		sock.noCompression = true
		return nil, nil, newFailure(pipeline.RetryBackoff, "connect: the server uses a compression mode that drm does not support, so the next connection will not use compression; "+
			"set compression to false")
	case isTimeout(err) && !errors.As(err, new(*net.DNSError)):
		return nil, nil, dialFailure(sock.spec.handshakeTimeoutError())
	case err != nil:
		return nil, nil, dialFailure(err)
	}
	if got := conn.Subprotocol(); len(got)+len(offered) > 0 && !slices.Contains(offered, got) {
		return nil, nil, newFailure(pipeline.RetryMax, "connect: the server supports none of the offered subprotocols (it selected %q); see subprotocols", got)
	}
	opened.markOpen(conn)
	return conn, opened, nil
}

// shakeHands makes the connection and its handshakes within handshake_timeout, which starts once the node has CPU time
// for them. It stores the connection that it opens in opened.
func (sock *socket) shakeHands(url string, header http.Header, subprotocols []string, opened **wireConn) (conn *websocket.Conn, resp *http.Response, err error) {
	limit.FindProcessor(sock.ctx).Run(sock.ctx, func() {
		ctx := limit.WithConnectTimeout(sock.connector.Bind(sock.ctx), time.Duration(sock.spec.HandshakeTimeout), os.ErrDeadlineExceeded)
		defer ctx.Cancel()
		conn, err = egress.Redial(func() (conn *websocket.Conn, err error) {
			if *opened != nil {
				(*opened).release()
				*opened = nil
			}
			conn, resp, err = sock.newDialer(subprotocols, opened).DialContext(ctx, url, header)
			if *opened != nil && !(*opened).endHandshake() || err != nil && fence.Ended(ctx) {
				conn, resp, err = nil, nil, context.Cause(ctx)
			}
			return conn, err
		})
	})
	return conn, resp, err
}

// handshakeTimeoutError returns the error for an expired handshake_timeout.
func (s *spec) handshakeTimeoutError() error {
	return fmt.Errorf("no response within %s (handshake_timeout)", time.Duration(s.HandshakeTimeout))
}

// dialFunc opens the connection underneath a WebSocket. It has the signature of egress.Guard.Connect.
type dialFunc func(ctx context.Context, n egress.Network, network, addr string) (net.Conn, error)

// startTLS is the default of Runner.startTLS.
func startTLS(ctx context.Context, s *spec, conn net.Conn, addr string) (net.Conn, error) {
	return egress.ResumeTLS(ctx, s.TLS, s.Network, conn, addr, "http/1.1")
}

// newDialer returns a dialer with the spec's settings. It stores the connection that it opens in opened.
func (sock *socket) newDialer(subprotocols []string, opened **wireConn) *websocket.Dialer {
	plain := func(ctx context.Context, network, addr string) (net.Conn, error) {
		var conn net.Conn
		var err error
		limit.FindProcessor(sock.ctx).Yield(ctx, func() { conn, err = sock.dialTCP(ctx, sock.spec.Network, network, addr) })
		if err != nil {
			return nil, err
		}
		fenced := newFencedConn(sock.ctx, sock.held, sock.feed.Hooks(), conn, sock.spec.CloseOnHandover, sock.acks != nil)
		*opened = newWireConn(ctx, fenced, limit.FindProcessor(sock.ctx))
		return *opened, nil
	}
	secure := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := plain(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return sock.startTLS(ctx, sock.spec, conn, addr)
	}
	return &websocket.Dialer{
		NetDialContext:    plain,
		NetDialTLSContext: secure, // the library recognizes wss in any letter case
		ReadBufferSize:    readBufferSize,
		WriteBufferSize:   writeBufferSize,
		WriteBufferPool:   &sock.writeBuffers,
		Subprotocols:      subprotocols,
		EnableCompression: sock.spec.Compression && !sock.noCompression,
	}
}

// buildHeader returns the handshake's headers, including the epoch. It reads secrets and fetches a token if necessary.
func (sock *socket) buildHeader(to dialTarget) (c credentials, err error) {
	switch {
	case to.foreign:
		c.header = http.Header{}
	case sock.httpClients != nil && sock.httpClients.auth != nil:
		c, err = sock.useCredentials()
		to.filler.Values.Token = c.token.Value
	default:
		c.header, err = sock.spec.Headers.Read(2)
	}
	if err == nil && !to.foreign {
		err = to.filler.FillHeaders(sock.spec.Headers, c.header, http.MethodGet, to.url, nil)
	}
	if err != nil {
		return c, err
	}
	if to.primary && sock.httpClients != nil && sock.httpClients.cookies != "" && c.header.Get("Cookie") == "" {
		c.header.Set("Cookie", sock.httpClients.cookies)
	}
	c.header.Set(cluster.FenceHeader, strconv.FormatInt(sock.epoch, 10))
	return c, nil
}

// handleRefusal classifies a handshake response that is not a valid upgrade. It also applies the response's side
// effects on compression, the resume state and tokens.
func (sock *socket) handleRefusal(to dialTarget, sent credentials, resp *http.Response) *failure {
	body := httpx.ReadRefusal(resp.Body)
	cause := statusFailure("connect", pipeline.Response{
		Status: resp.StatusCode, Header: resp.Header, Body: body, Anonymous: to.foreign, HasLogin: sock.spec.hasLogin(), Rules: sock.spec.relinks,
	})
	if sock.spec.Compression && resp.StatusCode == http.StatusBadRequest {
		sock.noCompression = !sock.noCompression
		if sock.noCompression { // one cause of a 400 is a server that rejects every compression offer
			cause.Err = fmt.Errorf("%w; the next connection will not use compression", cause.Err)
		}
	}
	if sock.spec.URLFrom != nil && to.primary && cause.Status == http.StatusUnauthorized {
		cause.token = tokenSuspect // the url was issued for the token of url_from
	}
	sock.applyInvalidWhen(cause, resp.Header, body)
	if hasAuth(&sock.spec.Auth) && !to.foreign {
		sock.judgeCredentials(sent, cause)
	}
	return cause
}
