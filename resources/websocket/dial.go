package websocket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
)

// Buffers of a connection: the read buffer is kept for as long as it is open, so it is small (longer frames are read
// past it); the write buffer only while a message is written.
const (
	readBuffer  = 128
	writeBuffer = 1 << 10
)

// open waits for this one's turn, and makes a connection that is ready to be read.
func (h *heldSocket) open() (*session, *ended) {
	host := resources.HostOf(h.home())
	if d := h.budgets.Resting(host); d > 0 {
		why := end(paceBackoff, "connect: the server has told this node that there are too many requests, and when to come again")
		why.atLeast = d
		return nil, why
	}
	if err := h.memory.load(h.ctx); err != nil {
		return nil, end(paceBackoff, "connect: %w", err)
	}
	h.memory.age()
	limit := h.spec.ConnectLimit
	if h.memory.resumes(h.spec) && h.spec.Resume.Unlimited {
		limit.Rate = resources.Rate{}
	}
	leave, err := h.budgets.Enter(h.ctx, cmp.Or(limit.Group, host), limit, func(why error) { h.buffer.ShowTrying(resources.StateWaiting, why) })
	if err != nil {
		return nil, end(paceBackoff, "connect: %w", err)
	}
	s, why := h.connect()
	if why != nil {
		leave()
		return nil, why
	}
	s.leave = leave
	return s, nil
}

func (h *heldSocket) connect() (*session, *ended) {
	h.buffer.ShowTrying(resources.StateConnecting, nil)
	conn, r, why := h.dial()
	if why != nil {
		h.meter.Connect(Kind, why.result)
		h.meter.Rates.Count(h.key(), rates.Errors, 1)
		if r != nil && r.link != nil {
			r.link.release()
		}
		return nil, why
	}
	h.meter.Connect(Kind, resources.ConnectOK)
	s := h.newSession(conn, r)
	if err := s.begin(); err != nil {
		why := s.why(err)
		s.close()
		return nil, why
	}
	h.live.Store(s) // first: who sees that it is connected can send
	s.buffer.Show(cluster.Condition{State: resources.StateConnected})
	s.logAt(slog.LevelInfo, "connected", "resumed", s.resumed)
	s.setAlarms()
	return s, nil
}

// dial connects, shakes hands and checks what was agreed. The link of the stream, if it has one, is to be released even
// when it fails.
func (h *heldSocket) dial() (_ *websocket.Conn, _ *stream, why *ended) {
	to, why := h.address()
	if why != nil {
		return nil, nil, why
	}
	defer func() { h.memory.recordDial(to, why) }()
	header, err := h.header(to)
	r := newStream()
	if err != nil {
		return nil, r, failedDial(err)
	}
	var conn *websocket.Conn
	var resp *http.Response
	h.slots.work(h.ctx, func() { conn, resp, err = h.dialer(r).DialContext(h.ctx, to.url, header) })
	switch {
	case errors.Is(err, websocket.ErrBadHandshake):
		return nil, r, h.refused(to, header, resp)
	case err != nil && resp != nil: // all was right but the compression: the library wants both sides to begin anew with each message
		h.plain = true
		return nil, r, rejected(paceBackoff, "connect: the server compresses in a way that drm does not know, so that the next connection is made without; "+
			"set compression to false")
	case isTimeout(err):
		return nil, r, failedDial(h.spec.errLate())
	case err != nil:
		return nil, r, failedDial(err)
	}
	if got := conn.Subprotocol(); len(got)+len(h.spec.Subprotocols) > 0 && !slices.Contains(h.spec.Subprotocols, got) {
		return nil, r, rejected(paceMax, "connect: the server speaks none of the subprotocols that were offered (it answered %q); see subprotocols", got)
	}
	r.link.opened(conn)
	if h.callers != nil {
		h.callers.renewed = false
	}
	return conn, r, nil
}

// errLate says that a handshake took too long.
func (s *spec) errLate() error {
	return fmt.Errorf("no answer within %s (handshake_timeout)", time.Duration(s.HandshakeTimeout))
}

// dialer has the settings of the spec and makes the connection that r reads from.
func (h *heldSocket) dialer(r *stream) *websocket.Dialer {
	plain := func(ctx context.Context, network, addr string) (net.Conn, error) {
		var conn net.Conn
		var err error
		h.slots.wait(ctx, func() { conn, err = h.guard.Connect(ctx, h.spec.Network, network, addr) })
		if err != nil {
			return nil, err
		}
		r.link = bind(h.ctx, conn, h.slots, h.spec.CloseOnHandover, h.acks)
		r.Conn = r.link
		return r, nil
	}
	secure := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if _, err := plain(ctx, network, addr); err != nil {
			return nil, err
		}
		conn, err := h.spec.TLS.Client(ctx, r.link, addr, "http/1.1")
		if err != nil {
			return nil, err
		}
		r.Conn = conn
		return r, nil
	}
	return &websocket.Dialer{
		NetDialContext:    plain,
		NetDialTLSContext: secure,                                 // the library knows wss however it is written
		HandshakeTimeout:  time.Duration(h.spec.HandshakeTimeout), // from when it is our turn
		ReadBufferSize:    readBuffer,
		WriteBufferSize:   writeBuffer,
		WriteBufferPool:   &h.writeBuffers,
		Subprotocols:      h.spec.Subprotocols,
		EnableCompression: h.spec.Compression && !h.plain,
	}
}

// isTimeout tells whether a deadline has passed. The library wraps os.ErrDeadlineExceeded so that it can't be found.
func isTimeout(err error) bool {
	network, ok := errors.AsType[net.Error](err)
	return ok && network.Timeout()
}

// failedDial is an attempt that got no answer.
func failedDial(err error) *ended {
	why := end(paceBackoff, "connect: %w", resources.ExplainTLS(err))
	why.result = resources.ConnectFailed
	if resources.IsBlocked(err) {
		why.pace, why.result = paceMax, resources.ConnectBlocked
	}
	if errors.Is(err, tokens.ErrRefused) {
		why.pace, why.state, why.result = paceAuth, resources.StateAuthFailed, resources.ConnectAuth
	}
	return why
}
