package pipeline

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/tcp"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
)

// TryRoom reports whether the node has memory for size bytes of the message or response that the kind is about to read,
// and that may grow to limit bytes. The kind asks again as the message grows, and calls Hold(0) when it has dealt with it.
// See sink.Buffer.TryRoom.
//
// A nil Feed always has room, and holds nothing: a source makes requests like a poll, but has no sink.
func (f *Feed) TryRoom(size, limit int) bool {
	if f == nil {
		return true
	}
	hasRoom := f.buffer.TryRoom(size, limit)
	if hasRoom {
		f.socket.BeforeRead(size)
	}
	return hasRoom
}

// AwaitRoom is TryRoom, but waits. The error is the cause of ctx.
func (f *Feed) AwaitRoom(ctx context.Context, size, limit int) error {
	if f.TryRoom(size, limit) {
		return nil
	}
	defer f.socket.BeforeRead(size)
	return f.buffer.AwaitRoom(ctx, size, limit)
}

// IsShort reports whether memory is short, so that even small amounts count.
func (f *Feed) IsShort() bool { return f.buffer.IsShort() }

// Hold says that the kind has size bytes that it has not queued, and needs no more for now.
func (f *Feed) Hold(size int) {
	if f != nil {
		f.buffer.Hold(size)
	}
}

// LastBlocked returns the last time that the feed had to wait for room, or the zero time.
func (f *Feed) LastBlocked() time.Time { return f.buffer.Waited() }

// WatchSocket is WatchConnection for a connection whose unread data counts against the node's memory.
func (f *Feed) WatchSocket(conn net.Conn) { f.socket.Set(f.watchTCP(conn)) }

// watchTCP calls WatchConnection for the socket underneath conn, and returns that or nil.
func (f *Feed) watchTCP(conn net.Conn) *net.TCPConn {
	socket := tcp.Unwrap(conn) // a wrapper would be kept alive
	f.WatchConnection(func() bool { return socket == nil || tcp.IsEstablished(socket) })
	return socket
}

// watchedResponse is the argument of WatchResponse.
type watchedResponse struct {
	*httpclient.Response
	onClose func(reason error)
}

// WatchResponse is WatchSocket for a response, until stop is called. onClose is called if Stalled closes the response,
// and must not block.
func (f *Feed) WatchResponse(resp *httpclient.Response, onClose func(reason error)) (stop func()) {
	f.response.Store(&watchedResponse{resp, onClose})
	if socket := f.watchTCP(resp.Conn); resp.Window == 0 { // HTTP/2 responses share theirs, and it is always read
		f.socket.Set(socket)
	}
	footprint.CountWindow(resp.Window)
	return func() {
		f.response.Store(nil)
		f.socket.Set(nil)
		footprint.CountWindow(-resp.Window)
	}
}

var errClosedUnread = errors.New("the connection was closed with unread data, because the node would have run out of memory; " +
	"repair the sink, or raise the node's memory limit and any GOMEMLIMIT")

// Stalled implements sink.Owner. As a last resort it closes the connection, which the kind notices once it reads on.
func (o *owner) Stalled() {
	resp := o.response.Load()
	switch {
	case resp != nil && resp.Window > 0 && footprint.MustCloseResponse(resp.Window):
		o.response.Store(nil)
		go resp.Body.Close() // it waits for the connection
	case o.socket.MustClose():
		_ = o.socket.Close() // the kind closes it again
	default:
		return
	}
	if (*Feed)(o).Warn(errClosedUnread); resp != nil {
		resp.onClose(errClosedUnread)
	}
}
