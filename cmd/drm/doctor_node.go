package main

import (
	"errors"
	"net/http"
	"os"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/internal/certs"
	"github.com/drm-cluster/drm/internal/descriptors"
	"github.com/drm-cluster/drm/internal/server"
)

// condition is what a node tells of itself for drm doctor.
type condition struct {
	Flags    map[string]string `json:"flags"` // those that should be alike on all nodes
	Open     int               `json:"open_files"`
	Limit    int               `json:"open_files_limit"` // 0: there is none
	Warnings []string          `json:"warnings"`         // of its port
	// Until is when the certificate of its port ends.
	Until time.Time `json:"certificate_until,omitzero"`
}

// apart are flags that may well differ from node to node, and such as have secrets.
var apart = map[string]bool{
	"node": true, "zone": true, labelFlag: true, "capacity": true, "weight": true, "listen": true, "advertise": true, "metrics-listen": true,
	"debug-listen": true, "allow-host": true, "endpoints": true, "user": true, "password": true, "cacert": true, "cert": true, "key": true, "log-level": true, "log-format": true,
	envFileFlag: true, "listen-cert": true, "listen-key": true, "access-file": true, "prefix": true,
}

// conditionRoute serves the node's condition.
func (w *worker) conditionRoute() server.Route {
	return server.Route{
		Path: "/v1/condition", Says: "what drm doctor asks of a node: its flags, open files, and what is wrong with its port",
		Answer: func(r *http.Request) (any, error) {
			if _, err := server.Query(r); err != nil {
				return nil, err
			}
			return w.condition(), nil
		},
	}
}

func (w *worker) condition() condition {
	c := condition{Flags: map[string]string{}, Warnings: append([]string{}, w.access.Warnings(w.listener.Addr())...)}
	w.flags.VisitAll(func(f *pflag.Flag) {
		if bindable(f) && !apart[f.Name] {
			c.Flags[f.Name] = f.Value.String()
		}
	})
	files, _ := descriptors.Read() // without a limit there is nothing to tell
	c.Limit = files.Limit
	open, err := os.ReadDir("/proc/self/fd")
	if c.Open = len(open); errors.Is(err, syscall.EMFILE) {
		c.Open = c.Limit // there is none left to look with
	}
	if w.CertFile != "" {
		if own, err := certs.Pair(w.CertFile, w.KeyFile); err == nil {
			c.Until = own.Leaf.NotAfter
		}
	}
	return c
}
