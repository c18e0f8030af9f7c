package natsconn

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// inspectTLS returns the state of a connection's TLS, which the client doesn't know.
func inspectTLS(c *nats.Conn) (tls.ConnectionState, error) {
	secured, ok := c.Opts.CustomDialer.(*dialer).last.Conn.(*tls.Conn)
	if !ok {
		return tls.ConnectionState{}, nats.ErrConnectionNotTLS
	}
	return secured.ConnectionState(), nil
}

// readerConn is a connection that receives what a reader has.
type readerConn struct {
	net.Conn
	from io.Reader
}

func (c readerConn) Read(p []byte) (int, error) { return c.from.Read(p) }

// The limits hold wherever the reads end, and a message's content is no line.
func TestSocketLimits(t *testing.T) {
	long := strings.Repeat("a", maxLineBytes+1)
	for stream, want := range map[string]error{
		"PING\r\nMSG a 1 1048577\r\n" + long + "\r\nHMSG a 1 b 0 0\r\n\r\n+OK\r\n": nil,
		"MSG a 1 21\r\n\nMSG a 1 99999999999\n\r\nMSG a 1 134217728\r\n":           nil,
		"MSG a 1 1\r\na\r\n-ERR " + long:                                           errLineTooLong,
		"MSG a 1 0\r\nMSG a 1 2000000\r\n-ERR " + long:                             errLineTooLong,
		"hmsg a 1 0\t134217729 \r\n":                                               errMessageTooLarge,
		"MSG a 1 -1\r\n":                                                           errMalformedSize,
	} {
		stream = "INFO {}\r\n" + stream
		for _, from := range []io.Reader{strings.NewReader(stream), iotest.OneByteReader(strings.NewReader(stream))} {
			got, err := io.ReadAll(&socket{Conn: readerConn{from: from}, tls: new(tls.Config)})
			if !errors.Is(err, want) || err == nil && string(got) != stream {
				t.Errorf("%.60q: got %d of %d bytes and %v; want %v", stream, len(got), len(stream), err, want)
			}
		}
	}
}

func TestSocketDropsPlainTextBeforeTLS(t *testing.T) {
	const info = `INFO {"tls_required":true}` + "\r\n"
	s, got := &socket{Conn: readerConn{from: strings.NewReader(info + "PONG\r\n")}, tls: new(tls.Config)}, make([]byte, 100)
	n, err := s.Read(got)
	if _, isSecured := s.Conn.(*tls.Conn); string(got[:n]) != info || err != nil || !isSecured {
		t.Errorf("got %q, %v and a %T; want only INFO, and then TLS", got[:n], err, s.Conn)
	}
}

// The users of a connection learn why it has ended, also if the line came through TLS.
func TestEndlessLineEndsTheConnection(t *testing.T) {
	authority := certtest.New(t, t.TempDir())
	authority.Leaf("nats")
	config := authority.Server("nats")
	config.ClientAuth = tls.NoClientCert
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := newLocalConns().Open(mustTarget(t, "TLS://"+l.Addr().String(), `, "tls": {"ca_file": "`+authority.Cert("ca")+`"}`))
	defer c.Close()
	plain, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	_ = plain.SetDeadline(time.Now().Add(testTimeout))
	_, _ = io.WriteString(plain, `INFO {"tls_available":true}`+"\r\n")
	secured := tls.Server(plain, config)
	if line, err := bufio.NewReader(secured).ReadString('\n'); !strings.HasPrefix(line, "CONNECT") {
		t.Fatalf("got %q, %v; want CONNECT", line, err)
	}
	_, _ = io.WriteString(secured, "PONG\r\n")
	client := mustConnect(t, c)
	_, _ = io.WriteString(secured, "INFO "+strings.Repeat("a", maxLineBytes))
	wait.Until(t, "the limit as the reason", func() bool { return errors.Is(c.share.Value.snapshot().err, errLineTooLong) })
	if err := FindExceededLimit(client); !errors.Is(err, errLineTooLong) {
		t.Errorf("got %v; want %v", err, errLineTooLong)
	}
}
