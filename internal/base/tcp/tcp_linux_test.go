package tcp

import (
	"crypto/tls"
	"net"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

func TestKernelShowsAnEndBehindUnreadData(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	isOpen := func() bool { return IsEstablished(Unwrap(tls.Client(client, &tls.Config{}))) }
	if _, err := server.Write([]byte("unread")); err != nil || !isOpen() {
		t.Errorf("want an open connection, got %t and %v", isOpen(), err)
	}
	server.Close()
	if !wait.Within(long.Timeout(), func() bool { return !isOpen() }) {
		t.Error("want the end of the connection, got an open one")
	}
}
