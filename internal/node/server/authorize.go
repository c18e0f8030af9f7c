package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/page"
)

// clientHeader names the client in the responses of a node that has access control.
const clientHeader = "Drm-Client"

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
			s.refuse(w, r, err)
			return
		}
		if s.Access.RequiresAuthentication() {
			w.Header().Set(clientHeader, url.PathEscape(client.name))
		}
		if route.method == http.MethodGet && s.Access.RequiresAuthentication() {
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

// refuse responds with err, an error of authorize. A browser that asked for the web page gets a page that offers to sign
// in.
func (s *server) refuse(w http.ResponseWriter, r *http.Request, err error) {
	status, _ := StatusOf(err)
	offersSignIn := r.URL.Path == "/" && acceptsHTML(r) && s.Access.RequiresAuthentication() && s.Access.accessFile != nil
	if offersSignIn && r.URL.Query().Has(signInParam) {
		status = http.StatusUnauthorized // after a 403, the browser would keep sending the token that can't read
	}
	if status == http.StatusUnauthorized {
		w.Header().Add("WWW-Authenticate", "Bearer")
		// This challenge makes a browser prompt for a token, and withhold the response from a script until then.
		if r.Header.Get("X-Requested-With") == "" && r.Header.Get("Accept") != "text/event-stream" {
			w.Header().Add("WWW-Authenticate", `Basic realm="drm, with a token as the password"`)
		}
	}
	if offersSignIn {
		s.logResponseError(page.WriteRefusal(w, status, err.Error()))
	} else {
		s.writeError(w, err)
	}
}

const readOnlyMessage = "this node accepts no writes over HTTP (--read-only)"

// authorize identifies the sender of r, and returns a 401 or 403 error if the sender may not use route.
func (s *server) authorize(route route, r *http.Request) (principal, error) {
	client, err := s.Access.authenticate(r)
	if s.Access.Secure() && r.TLS == nil {
		client, err = principal{name: anonymousName}, errPlaintext
	}
	_, _, isPassword := r.BasicAuth()
	switch {
	case errors.Is(err, errNotLocal) && route.path == metricsPath:
	case errors.Is(err, errNotLocal):
		return client, err
	case s.Access != nil && s.Access.ReadOnly && route.method != http.MethodGet:
		return client, httpError{http.StatusForbidden, readOnlyMessage}
	case route.permission&permDefault == 0 && (s.Access == nil || s.Access.accessFile == nil):
		return client, httpError{http.StatusForbidden, fmt.Sprintf("this request needs the permission %s, which only an access file grants; "+
			"give this node an --access-file with a line such as \"backend read,%[1]s TOKEN\"", route.permission)}
	case route.permission == permToken && isPassword: // a browser that has signed in sends its password with every request
		return client, httpError{http.StatusForbidden, "this route accepts no password, and so no browser that has signed in; send Authorization: Bearer TOKEN"}
	case err != nil, client.permissions&route.permission == 0 && client.name == anonymousName:
		return client, httpError{http.StatusUnauthorized, cmp.Or(err, errNoCredentials).Error()}
	case client.permissions&route.permission == 0:
		return client, httpError{http.StatusForbidden, fmt.Sprintf("%s lacks the permission %s; see this node's --access-file", client.name, strings.ReplaceAll(route.permission.String(), ",", " or "))}
	}
	return client, nil
}

// seesSpecs reports whether the sender of r, who is authorized, may see specs and the last lines of commands, both of
// which may have secrets. mayPut is false for a local client of a node without access control.
func (s *server) seesSpecs(r *http.Request) (sees, mayPut bool) {
	client, err := s.Access.authenticate(r)
	mayPut = client.permissions&permPut != 0
	return mayPut || err == nil && !s.Access.RequiresAuthentication(), mayPut
}

// controlFor returns the client that makes the reports for the sender of r.
func (s *server) controlFor(r *http.Request) *control.Client {
	if sees, _ := s.seesSpecs(r); sees {
		return s.fullControl
	}
	return s.Control
}
