package websocket

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Failures are classified by the errors of package net, so a socket reader must return the same.
func TestSocketReaderErrors(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for want, end := range map[error]func(client net.Conn, server *net.TCPConn) error{
		io.EOF:                 func(_ net.Conn, server *net.TCPConn) error { return server.Close() },
		syscall.ECONNRESET:     func(_ net.Conn, server *net.TCPConn) error { return errors.Join(server.SetLinger(0), server.Close()) },
		net.ErrClosed:          func(client net.Conn, _ *net.TCPConn) error { return client.Close() },
		os.ErrDeadlineExceeded: func(client net.Conn, _ *net.TCPConn) error { return client.SetReadDeadline(time.Now()) },
	} {
		client, err := net.Dial("tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		server, err := listener.AcceptTCP()
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		_, _ = io.WriteString(server, "data")
		reader, buffer := newSocketReader(client), make([]byte, 10)
		if n, err := reader.Read(buffer); string(buffer[:n]) != "data" || err != nil {
			t.Errorf("got %q and error %v, want the data", buffer[:n], err)
		}
		if err := end(client, server); err != nil {
			t.Fatal(err)
		}
		if n, err := reader.Read(buffer); n != 0 || !errors.Is(err, want) || !errors.Is(want, io.EOF) && !strings.HasPrefix(err.Error(), "read tcp 127.") {
			t.Errorf("got %d bytes and error %v, want a read error with %v", n, err, want)
		}
	}
}
