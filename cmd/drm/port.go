package main

import (
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/internal/server"
)

// portSettings say who may do what over HTTP.
type portSettings struct {
	server.AccessOptions
	probeListen string
	advertise   string
}

func (s *portSettings) define(f *pflag.FlagSet) {
	f.StringVar(&s.RightsFile, "access-file", "", "file of who may do what over HTTP: lines of NAME RIGHTS TOKEN, with the permissions read, publish, operate and put (default: everybody has all but put)")
	f.StringVar(&s.CertFile, "listen-cert", "", "file of the HTTP listener's certificate; it then speaks TLS")
	f.StringVar(&s.KeyFile, "listen-key", "", "file of that certificate's key")
	f.StringVar(&s.ClientCAFile, "listen-client-ca", "", "file of the authorities whose client certificates are let in, and by which nodes know each other")
	f.StringVar(&s.probeListen, "metrics-listen", "", "where to serve health and metrics alone, and to everybody (default: nowhere but on --listen)")
	f.StringVar(&s.advertise, "advertise", "", "where other nodes reach --listen: a name or address, with a port if that is another (default: what --listen names, or the host name)")
	f.BoolVar(&s.ReadOnly, "read-only", false, "take no writes over HTTP: no specs, events, messages, retries and replays")
}

// port is where a node is reached over HTTP.
type port struct {
	listener      net.Listener // nil: there is none
	probeListener net.Listener // nil: there is none
}

// openPort begins to listen.
func (w *worker) openPort() (err error) {
	if w.listens() {
		if w.listener, err = net.Listen("tcp", w.listen); err != nil {
			return exits(exitError, fmt.Errorf("serve HTTP: %w; choose another address with --listen", err))
		}
	}
	if w.probeListen != "" {
		if w.probeListener, err = net.Listen("tcp", w.probeListen); err != nil {
			return exits(exitError, fmt.Errorf("serve metrics: %w; choose another address with --metrics-listen", err))
		}
		w.log.Info("health and metrics are everybody's", "at", w.probeListener.Addr().String())
	}
	return nil
}

func (w *worker) closePort() {
	if w.listener != nil {
		w.listener.Close()
	}
	if w.probeListener != nil {
		w.probeListener.Close()
	}
}

// address is where others reach this node's HTTP server: where the operator says, else as far as can be told from here.
func (w *worker) address() string {
	if w.listener == nil {
		return ""
	}
	host, port, err := net.SplitHostPort(w.listener.Addr().String())
	if err != nil {
		return w.listen
	}
	if w.advertise != "" {
		if _, _, err := net.SplitHostPort(w.advertise); err == nil {
			return w.advertise
		}
		return net.JoinHostPort(strings.Trim(w.advertise, "[]"), port)
	}
	if ip := net.ParseIP(host); ip.IsUnspecified() {
		if name, err := os.Hostname(); err == nil {
			host = name
		}
	}
	return net.JoinHostPort(host, port)
}
