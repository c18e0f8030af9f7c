package websocket

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha1"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sample"
)

// RunSample connects to a sampleServer, and reconnects for as long as the spec ends the connection.
func RunSample(ctx context.Context, env *kindenv.Env) error {
	run := env.Sample
	messages, err := run.TakeMessages()
	if err != nil {
		return err
	}
	r := New(env)
	run.Fallback = []byte("{}")
	sock, err := r.newSocket(ctx, run.Claim)
	if err != nil {
		return err
	}
	defer func() { sock.shutdown(); _ = sock.feed.Close(nil) }()
	server := &sampleServer{run: run, sock: sock, messages: messages}
	r.dialTCP, r.startTLS = server.dial, server.skipTLS
	sock.prepareSample(run)
	for {
		if from := sock.spec.URLFrom; from != nil && len(run.Samples) == 0 {
			run.Warn(errors.New("the response to url_from is made up; to try a real one, save it with curl -i and add it as another sample"))
			run.Unknown = append(run.Unknown, "url_from")
			run.Fail(from.Extract.UnmarshalText(fmt.Appendf(nil, "'wss://%s/made-up'", httpx.HostOf(from.URL.Outline))))
		}
		left := len(server.messages)
		switch cause := sock.runConnection(); {
		case server.ended:
			return nil
		case len(server.messages) == left || !strings.HasPrefix(cause.Error(), "control[") || cause.Retry == pipeline.RetryNever:
			return cause
		default:
			sock.closeOldConn(&failure{Failure: *cause})
		}
	}
}

// prepareSample observes the spec's expressions, and turns off whatever would wait or act at a later time.
func (sock *socket) prepareSample(run *sample.Run) {
	s := sock.spec
	run.Observe(s)
	run.Observe(map[string]any{"url": sock.url})
	s.members = nil // a failing expression is shown with the whole message
	s.Ping.Type, s.Keepalive, s.MaxLifetime, s.ConnectLimit.Rate = pingNone, nil, 0, specs.Rate{}
	s.Reconnect.Initial, s.Reconnect.Max, s.Reconnect.Jitter = cluster.Duration(time.Hour), cluster.Duration(time.Hour), pacing.JitterNone
	if sock.limiter != nil {
		sock.limiter.SetLimit(rate.Inf)
	}
}

// sampleServer is a connection whose other end accepts the WebSocket handshake, and sends a message whenever the session
// has handled the previous one. It needs no goroutine, so each message is followed by its effects in the report.
type sampleServer struct {
	net.Conn // unused but for its addresses and deadlines
	run      *sample.Run
	sock     *socket
	messages [][]byte // not sent yet

	written, unread bytes.Buffer
	message         []byte // the frames so far of a message from the client
	scheme          string // of the connection
	open            bool   // the WebSocket handshake is done
	ended           bool   // the session has asked for a message after the last
}

// dial is a dialFunc.
func (c *sampleServer) dial(context.Context, egress.Network, string, string) (net.Conn, error) {
	c.Conn, _ = net.Pipe()
	c.open, c.scheme = false, "ws"
	c.written.Reset()
	return c, nil
}

// skipTLS is Runner.startTLS.
func (c *sampleServer) skipTLS(_ context.Context, _ *spec, conn net.Conn, _ string) (net.Conn, error) {
	c.scheme = "wss"
	return conn, nil
}

// Write implements net.Conn. It adds the client's messages to the report.
func (c *sampleServer) Write(b []byte) (int, error) {
	c.written.Write(b)
	for c.open && c.takeFrame() {
	}
	return len(b), nil
}

// takeFrame removes the first frame from c.written, and reports whether that was complete (RFC 6455, section 5.2).
func (c *sampleServer) takeFrame() bool {
	const final, control, shortLength, longLength, maskSize = 0x80, 0x08, 126, 127, 4
	frame := c.written.Bytes()
	if len(frame) < 2+maskSize {
		return false
	}
	start, length := 2+maskSize, int(frame[1]&^final)
	switch { // the library writes a header in one piece
	case length == shortLength:
		start, length = start+2, int(binary.BigEndian.Uint16(frame[2:]))
	case length == longLength:
		start, length = start+8, int(binary.BigEndian.Uint64(frame[2:]))
	}
	if len(frame) < start+length {
		return false
	}
	if frame[0]&control == 0 {
		for i, b := range frame[start : start+length] {
			c.message = append(c.message, b^frame[start-maskSize+i%maskSize])
		}
		if frame[0]&final != 0 {
			c.run.AddData("send", "", c.message)
			c.message = nil
		}
	}
	c.written.Next(start + length)
	return true
}

// Read implements net.Conn.
func (c *sampleServer) Read(b []byte) (int, error) {
	switch session := c.sock.live.Load(); {
	case c.unread.Len() > 0:
	case !c.open:
		if err := c.acceptHandshake(); err != nil {
			return 0, err
		}
	case len(c.messages) > 0:
		const finalText, longLength = 0x81, 127 // RFC 6455, section 5.2
		c.run.AddData("message", "", c.messages[0])
		c.unread.Write(binary.BigEndian.AppendUint64([]byte{finalText, longLength}, uint64(len(c.messages[0]))))
		c.unread.Write(c.messages[0])
		c.messages = c.messages[1:]
	case session == nil:
		c.ended = true
		c.run.Warn(errors.New("the sample ends before a message has matched handshake's expect, so nothing is subscribed on this connection"))
	default:
		if len(session.spec.Ping.Message) > 0 {
			c.run.Add(sample.Step{Type: "ping", Text: "when ping.interval has passed"})
			session.sendPingMessage()
		}
		c.ended = session.cause.Load() == nil
	}
	return c.unread.Read(b)
}

// acceptHandshake adds the request to the report, responds to it, and selects its first subprotocol (RFC 6455, section
// 4.2.2).
func (c *sampleServer) acceptHandshake() error {
	r, err := http.ReadRequest(bufio.NewReader(&c.written))
	if err != nil {
		return err
	}
	sum := sha1.Sum([]byte(r.Header.Get("Sec-WebSocket-Key") + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"))
	protocol, _, _ := strings.Cut(r.Header.Get(protocolHeader), ",")
	fmt.Fprintf(&c.unread, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"+
		"Sec-WebSocket-Accept: %s\r\nSec-WebSocket-Protocol: %s\r\n\r\n", base64.StdEncoding.EncodeToString(sum[:]), protocol)
	maps.DeleteFunc(r.Header, func(name string, values []string) bool { // those of the library
		return name == "Upgrade" || name == "Connection" || strings.HasPrefix(name, "Sec-Websocket-") && name != protocolHeader ||
			strings.HasPrefix(values[0], "Go-http-client/")
	})
	c.run.AddRequest("connect", c.scheme+"://"+r.Host+r.RequestURI, r.Header, c.sock.spec.Auth.Header(), nil)
	c.open = true
	return nil
}
