package server

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
)

// withAuthorization returns a handler that serves route only to authorized clients.
func (s *server) withAuthorization(route route) http.HandlerFunc {
	if route.permission == permNone {
		return route.serve
	}
	return func(w http.ResponseWriter, r *http.Request) {
		r = withTLS(r)
		client, err := s.authorize(route, r)
		if record, ok := w.(*auditRecord); ok {
			record.by = client.name
		}
		if err != nil {
			if status, _ := StatusOf(err); status == http.StatusUnauthorized {
				setAuthChallenge(w)
			}
			s.writeError(w, err)
			return
		}
		if route.method == http.MethodGet && s.Access.Asks() {
			s.serveUntilRevoked(route, client, w, r)
		} else {
			route.serve(w, r) // a write is short, and cancelling it would leave its outcome unknown
		}
	}
}

// reauthorizeInterval is how often the credentials of an open request are checked again.
const reauthorizeInterval = time.Second

// serveUntilRevoked serves a request, and cancels its context once the client is no longer authorized. This ends the
// stream of any route.
func (s *server) serveUntilRevoked(route route, client principal, w http.ResponseWriter, r *http.Request) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	watcher.Go(func() {
		for times.Sleep(ctx, reauthorizeInterval) == nil {
			if _, err := s.authorize(route, r); err != nil {
				s.Log.Info("http request ended: access was revoked", "by", client.name, "path", r.URL.Path)
				cancel(err)
			}
		}
	})
	route.serve(w, r.Clone(ctx))
}

// setAuthChallenge sets the WWW-Authenticate headers, which make browsers prompt for a token.
func setAuthChallenge(w http.ResponseWriter) {
	w.Header().Add("WWW-Authenticate", "Bearer")
	w.Header().Add("WWW-Authenticate", `Basic realm="drm, with a token as the password"`)
}

const readOnlyMessage = "this node accepts no writes over HTTP (--read-only)"

// authorize identifies the sender of r, and returns a 401 or 403 error if the sender may not use route.
func (s *server) authorize(route route, r *http.Request) (principal, error) {
	client, err := s.Access.authenticate(r)
	if s.Access.Secure() && r.TLS == nil {
		client, err = principal{name: anonymousName}, errPlaintext
	}
	if err != nil && route.path == sendPath {
		if node, ok := s.isFromOpenNode(r); ok {
			client, err = principal{node, permOperate}, nil
		}
	}
	switch {
	case s.Access != nil && s.Access.ReadOnly && route.method != http.MethodGet:
		return client, httpError{http.StatusForbidden, readOnlyMessage}
	case route.permission == permPut && client.permissions&permPut == 0 && (s.Access == nil || s.Access.accessFile == nil):
		return client, httpError{http.StatusForbidden, "changing resources needs the permission put, which only an access file grants; " +
			"give this node an --access-file with a line such as \"backend read,put TOKEN\""}
	case err != nil, client.permissions&route.permission == 0 && client.name == anonymousName:
		return client, httpError{http.StatusUnauthorized, cmp.Or(err, errNoCredentials).Error()}
	case client.permissions&route.permission == 0:
		return client, httpError{http.StatusForbidden, fmt.Sprintf("%s lacks the permission %s; see this node's --access-file", client.name, strings.ReplaceAll(route.permission.String(), ",", " or "))}
	}
	return client, nil
}

// isFromOpenNode reports whether r was forwarded by a live node that admits every client, because it is not configured
// yet. Any client can send through such a node anyway, so trusting requests from its address grants nothing new. This
// keeps sending available while access control is turned on node by node.
func (s *server) isFromOpenNode(r *http.Request) (id string, ok bool) {
	if id = r.Header.Get(forwardedByHeader); id == "" {
		return "", false
	}
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	info, err := s.fetchClusterInfo(ctx)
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
	return "node " + id, self != nil && from != nil && forwardsForAnybody(from.Node) && isNodeAddress(ctx, r.RemoteAddr, from, self)
}

// forwardsForAnybody reports whether a client without credentials can send through n. Only a node with the built-in
// kinds has the route.
func forwardsForAnybody(n cluster.Node) bool {
	return n.Access == "" && !n.Identified && slices.Contains(n.Kinds, webSocketKind)
}

// isNodeAddress reports whether remote is an address of the node from. A loopback address counts only if from and self
// run on the same machine, in the same PID namespace.
func isNodeAddress(ctx context.Context, remote string, from, self *cluster.NodeInfo) bool {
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
	known, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // after an error there is no address to match
	for _, k := range known {
		if k.Unmap().WithZone("") == addr.WithZone("") {
			return true
		}
	}
	return false
}
