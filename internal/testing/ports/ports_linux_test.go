package ports

import (
	"net"
	"testing"
)

func TestAPortIsFreeThoughItsSocketWasCopied(t *testing.T) {
	address := Take(t, "127.0.0.1")
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	copied, err := l.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer copied.Close()
	stopListening(l.(*net.TCPListener))
	if l, err = net.Listen("tcp", address); err != nil {
		t.Fatal(err)
	}
	l.Close()
}
