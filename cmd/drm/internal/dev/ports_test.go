package dev

import (
	"net"
	"syscall"
	"testing"
)

// chooseFreePorts returns the ports of a cluster with two nodes and the default demo server address.
func chooseFreePorts(t *testing.T) *ports {
	t.Helper()
	p, err := choosePorts(Options{Nodes: 2, EtcdListen: "127.0.0.1:0", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.close)
	return p
}

// Two clusters that start at the same time can't both choose the demo server's default address.
func TestClustersChooseDifferentFeedAddresses(t *testing.T) {
	first, second := chooseFreePorts(t).demoServer.Addr().String(), chooseFreePorts(t).demoServer.Addr().String()
	if first == second {
		t.Errorf("both demo servers are at %s, want different addresses", first)
	}
}

// A port that was picked for etcd or a node is not free before its server starts, and yet the server can listen on it.
func TestPickedPortsStayReserved(t *testing.T) {
	// Without SO_REUSEADDR, only a port that no socket uses can be bound.
	strict := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 0) })
	}}
	p := chooseFreePorts(t)
	for _, address := range append(p.nodes, p.etcd) {
		if listener, err := strict.Listen(t.Context(), "tcp", address); err == nil {
			_ = listener.Close()
			t.Errorf("%s is free, want it reserved", address)
		}
		listener, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatalf("want a server to be able to listen on its port: %v", err)
		}
		_ = listener.Close()
	}
}
