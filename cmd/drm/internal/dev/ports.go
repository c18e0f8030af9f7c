package dev

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"
)

// ports are the addresses of a dev cluster.
type ports struct {
	etcd       string
	nodes      []string
	demoServer net.Listener // stays open, because another dev cluster would take the default address
	unpin      []func()     // see pinPort
}

// choosePorts picks the addresses of etcd, the nodes and the demo server, and checks that all are available before
// anything is started. The caller must call close.
func choosePorts(o Options) (_ *ports, err error) {
	p := &ports{}
	var held []net.Listener // kept open until the end, so that no port is chosen twice
	defer func() {
		for _, listener := range held {
			_ = listener.Close()
		}
		if err != nil {
			p.close()
		}
	}()
	reserve := func(address, flag string) (string, error) {
		listener, err := tryListen(address, flag, held)
		if err != nil {
			return "", err
		}
		held = append(held, listener)
		if _, port, _ := net.SplitHostPort(address); port == "0" {
			unpin, err := pinPort(listener)
			if err != nil {
				return "", err
			}
			p.unpin = append(p.unpin, unpin)
		}
		return listener.Addr().String(), nil
	}
	if p.etcd, err = reserve(o.EtcdListen, "etcd-listen"); err != nil {
		return nil, err
	}
	for i := range o.Nodes {
		address, err := nthPort(o.Listen, i)
		if err != nil {
			return nil, err
		}
		if address, err = reserve(address, "listen"); err != nil {
			return nil, err
		}
		p.nodes = append(p.nodes, address)
	}
	p.demoServer, err = tryListen(cmp.Or(o.DemoListen, DefaultDemoAddress), "feed-listen", held)
	if err != nil && o.DemoListen == "" {
		p.demoServer, err = tryListen("127.0.0.1:0", "feed-listen", held)
	}
	if err != nil {
		return nil, err
	}
	return p, nil
}

// close releases the ports.
func (p *ports) close() {
	if p.demoServer != nil {
		_ = p.demoServer.Close()
	}
	for _, unpin := range p.unpin {
		unpin()
	}
}

// pinPort keeps a listener's port for a server that listens on it after the listener is closed. It opens a connection
// to the listener. Until unpin closes that, the kernel doesn't hand the port out as a free one, but a server that names
// the port can listen on it.
func pinPort(listener net.Listener) (unpin func(), err error) {
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		return nil, fmt.Errorf("reserve a port: %w", err)
	}
	server, err := listener.Accept()
	if err != nil {
		_ = client.Close()
		return nil, fmt.Errorf("reserve a port: %w", err)
	}
	return func() { _, _ = client.Close(), server.Close() }, nil
}

// nthPort returns address with n added to its port. Port 0, which means any free port, is not changed.
func nthPort(address string, n int) (string, error) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("--listen: %w; write host:port, such as %s", err, DefaultListen)
	}
	port, err := strconv.Atoi(text)
	if err != nil || port < 0 || port+n > 65535 {
		return "", fmt.Errorf("--listen: invalid port %s; it must be a number, and the last node's port must be at most 65535", text)
	}
	if port != 0 {
		port += n
	}
	return net.JoinHostPort(host, strconv.Itoa(port)), nil
}

// tryListen listens on an address that none of the cluster's other listeners has. Its error advises changing the named
// flag.
func tryListen(address, flag string, others []net.Listener) (net.Listener, error) {
	for _, other := range others {
		if other.Addr().String() == address {
			return nil, fmt.Errorf("%s would be used twice: the nodes use consecutive ports starting at --listen; "+
				"give --etcd-listen and --feed-listen different ports outside that range", address)
		}
	}
	listener, err := net.Listen("tcp", address)
	if err == nil {
		return listener, nil
	}
	if system, ok := errors.AsType[syscall.Errno](err); ok {
		err = system // the wrapping error only repeats the address
	}
	return nil, fmt.Errorf("%s: %w; stop the process that uses it, or choose another address with --%s (port 0 picks a free port)",
		address, err, flag)
}
