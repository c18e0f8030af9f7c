package server

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/times"
)

// admitted serves a route to those who may use it, and has the log say who has written what.
func (s *server) admitted(route route) http.HandlerFunc {
	if route.needs == toNothing {
		return route.serve
	}
	return func(w http.ResponseWriter, r *http.Request) {
		r = withTLS(r)
		who, err := s.admit(route, r)
		if route.method != http.MethodGet {
			noted := &notedWriter{ResponseWriter: w, status: http.StatusOK}
			defer s.note(who, r, noted)
			w = noted
		}
		if err != nil {
			if status, _ := StatusOf(err); status == http.StatusUnauthorized {
				challenge(w)
			}
			s.refuse(w, err)
			return
		}
		if route.method == http.MethodGet && s.Access.Asks() {
			s.serveUntilRevoked(route, who, w, r)
		} else {
			route.serve(w, r) // a write is short, and cancelling it would leave its outcome unknown
		}
	}
}

// readmitInterval is how often the credentials of an open request are checked again.
const readmitInterval = time.Second

// serveUntilRevoked serves a request, and cancels its context once the caller would no longer be admitted. This ends
// the stream of any route.
func (s *server) serveUntilRevoked(route route, who caller, w http.ResponseWriter, r *http.Request) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	watcher.Go(func() {
		for times.Pause(ctx, readmitInterval) == nil {
			if _, err := s.admit(route, r); err != nil {
				s.Log.Info("http request ended: access was revoked", "by", who.name, "path", r.URL.Path)
				cancel(err)
			}
		}
	})
	route.serve(w, r.Clone(ctx))
}

// challenge has programs and browsers ask for a token.
func challenge(w http.ResponseWriter) {
	w.Header().Add("WWW-Authenticate", "Bearer")
	w.Header().Add("WWW-Authenticate", `Basic realm="drm, with a token as the password"`)
}

// admit returns who asks, and why he may not.
func (s *server) admit(route route, r *http.Request) (caller, error) {
	who, err := s.Access.who(r)
	if s.Access.Secure() && r.TLS == nil {
		who, err = caller{name: anonymous}, errPlain
	}
	if err != nil && route.path == sendPath {
		if node, bare := s.fromBareNode(r); bare {
			who, err = caller{node, toOperate}, nil
		}
	}
	switch {
	case s.Access != nil && s.Access.ReadOnly && route.method != http.MethodGet:
		return who, problem{http.StatusForbidden, "this node takes no writes over HTTP (--read-only)"}
	case route.needs == toPut && who.may&toPut == 0 && (s.Access == nil || s.Access.roster == nil):
		return who, problem{http.StatusForbidden, "changing resources needs the permission put, which nobody has without an access file; " +
			"give this node an --access-file with a line such as \"backend read,put TOKEN\""}
	case err != nil, who.may&route.needs == 0 && who.name == anonymous:
		return who, problem{http.StatusUnauthorized, cmp.Or(err, errUnknown).Error()}
	case who.may&route.needs == 0:
		return who, problem{http.StatusForbidden, fmt.Sprintf("%s lacks the right to %s here; see this node's --access-file", who.name, route.needs)}
	}
	return who, nil
}

// note logs who has written what. If another node has passed a message on, that node's log names the sender.
func (s *server) note(who caller, r *http.Request, w *notedWriter) {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		host = r.RemoteAddr
	}
	more := []any{"by", who.name, "from", host, "path", r.URL.Path, "status", w.status, "method", r.Method}
	if tag := w.Header().Get("ETag"); tag != "" {
		more = append(more, "spec_revision", strings.Trim(tag, `"`))
	}
	if node := r.Header.Get(forwardedBy); node != "" {
		more = append(more, "through", node)
	}
	s.Log.Info("http write", more...)
}

// notedWriter keeps the status that was answered.
type notedWriter struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (w *notedWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *notedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// fromBareNode tells whether a request was passed on by a live node without credentials: one of an older version, or
// one that has none yet. Anybody can send through such a node anyway, so believing it, when the request comes from its
// own address, opens nothing new. And sending goes on working while a cluster is upgraded.
func (s *server) fromBareNode(r *http.Request) (id string, bare bool) {
	if id = r.Header.Get(forwardedBy); id == "" {
		return "", false
	}
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	info, err := s.info(ctx)
	if err != nil {
		return "", false
	}
	var self, from *cluster.NodeInfo
	for i := range info.Nodes {
		switch n := &info.Nodes[i]; {
		case n.ID == info.Self && control.IsLive(*n):
			self = n
		case n.ID == id && control.IsLive(*n):
			from = n
		}
	}
	return "node " + id, self != nil && from != nil && !from.Identified && comesFrom(ctx, r.RemoteAddr, from, self)
}

// comesFrom tells whether a connection comes from the address of a node. A loopback address counts only if both nodes
// are on one machine: every machine has its own.
func comesFrom(ctx context.Context, remote string, from, self *cluster.NodeInfo) bool {
	at, err := netip.ParseAddrPort(remote)
	if err != nil {
		return false
	}
	addr := at.Addr().Unmap()
	if addr.IsLoopback() && (from.Life.Boot == "" || from.Life.Boot != self.Life.Boot || from.Life.PIDNS != self.Life.PIDNS) {
		return false
	}
	host, _, err := net.SplitHostPort(from.Address)
	if err != nil {
		return false
	}
	known, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // one that can't be looked up has no address
	for _, k := range known {
		if k.Unmap().WithZone("") == addr.WithZone("") {
			return true
		}
	}
	return false
}
