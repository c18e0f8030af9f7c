package post

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/http2"

	"github.com/drm-cluster/drm/resources"
)

// Requests use package http2 directly. By net/http nobody learns which of them the server has not looked at, and a
// stream that ended by PROTOCOL_ERROR is taken for one of those.

var (
	errNoStream = errors.New("there is no connection for another stream")
	errUnread   = errors.New("the server closed the connection, or refused the stream, before it looked at the request")
)

// open begins HTTP/2 on a connection that was dialled.
func (l *line) open(c net.Conn) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.multi == nil {
		l.turn = make(chan struct{}, 1)
		l.multi = &http2.Transport{ConnPool: l, DisableCompression: true, MaxHeaderListSize: maxHeader, IdleConnTimeout: maxIdle}
	}
	s, err := l.multi.NewClientConn(readToEnd{c})
	if err != nil {
		_ = c.Close()
		return fmt.Errorf("begin HTTP/2: %w", err)
	}
	l.streams = append(l.streams, s)
	return nil
}

// readToEnd is a connection whose end only its reader reports. When a write fails, package http2 gives up all streams
// at once, although their answers, or the GOAWAY that tells which were not looked at, may have arrived unread.
type readToEnd struct{ net.Conn }

// Write implements io.Writer. Writes have no deadline, so one fails only if the connection has ended.
func (c readToEnd) Write(b []byte) (int, error) {
	_, _ = c.Conn.Write(b)
	return len(b), nil
}

// GetClientConn implements http2.ClientConnPool.
func (l *line) GetClientConn(*http.Request, string) (*http2.ClientConn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.streams {
		if s.ReserveNewRequest() {
			return s, nil
		}
	}
	return nil, errNoStream
}

// MarkDead implements http2.ClientConnPool.
func (l *line) MarkDead(dead *http2.ClientConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.streams = slices.DeleteFunc(l.streams, func(s *http2.ClientConn) bool { return s == dead })
}

// takeTurn lets one request at a time make a connection to an HTTP/2 server; the others then share it. It returns nil
// if there is one by now.
func (l *line) takeTurn(ctx context.Context) (done func(), err error) {
	l.mu.Lock()
	turn := l.turn
	l.mu.Unlock()
	if turn == nil {
		return func() {}, nil
	}
	select {
	case turn <- struct{}{}:
	case <-ctx.Done():
		return nil, resources.Cause(ctx)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.ContainsFunc(l.streams, (*http2.ClientConn).CanTakeNewRequest) {
		<-turn
		return nil, nil
	}
	return func() { <-turn }, nil
}

// stream makes a request on an HTTP/2 connection, or returns errNoStream.
func (l *line) stream(ctx context.Context, r *request) (*Answer, error) {
	l.mu.Lock()
	multi := l.multi
	l.mu.Unlock()
	if multi == nil {
		return nil, errNoStream
	}
	answered, cancel := context.WithCancel(ctx)
	sending := &body{ctx: ctx, rest: r.body}
	stop := func() {
		cancel()
		sending.end()
	}
	defer stop()
	to, err := url.Parse(r.url)
	if err != nil {
		return nil, unconnected{err}
	}
	req := (&http.Request{
		Method: http.MethodPost, URL: to, Host: l.host, Header: r.header, Body: sending, ContentLength: int64(len(r.body)),
		// The transport asks for the body again only when the server has certainly not looked at the request.
		GetBody: func() (io.ReadCloser, error) { return nil, errUnread },
	}).WithContext(answered)
	resp, err := multi.RoundTrip(req)
	switch {
	case err == nil:
		return read(resp, stop), nil
	case errors.Is(err, errNoStream):
		return nil, errNoStream
	case errors.Is(err, errUnread), unread(err):
		return nil, untaken{err}
	}
	return nil, late(ctx, err)
}

// unread tells whether an error means that the server has not looked at the first request on a connection: by a GOAWAY
// with an error, or because the connection had ended before. The transport doesn't ask for the body again in these
// cases, and the errors have no type.
func unread(err error) bool {
	text := err.Error()
	return strings.HasPrefix(text, "http2: Transport received GOAWAY from server") || text == "http2: client conn could not be established"
}
