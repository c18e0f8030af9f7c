package server

import (
	"net"
	"net/http"
	"strings"
)

// auditRecord is the response to a write or to a request for a token, with what the audit log says about it.
type auditRecord struct {
	http.ResponseWriter
	status int
	by     string // empty unless the request has reached a route
}

// WriteHeader implements http.ResponseWriter.
func (w *auditRecord) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *auditRecord) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// withAuditLog returns a handler that logs each write and each request for a token, also one that next rejects before
// it reaches a route of mux.
func (s *server) withAuditLog(mux *http.ServeMux, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var message string
		if r.Method != http.MethodGet && r.Method != http.MethodHead && r.Method != http.MethodOptions {
			message = "http write"
		} else if _, pattern := mux.Handler(r); pattern == "GET "+tokenPath {
			message = "http token"
		}
		if message != "" {
			record := &auditRecord{ResponseWriter: w, status: http.StatusOK}
			defer s.logRequest(message, r, record)
			w = record
		}
		next.ServeHTTP(w, r)
	})
}

// logRequest writes the audit log line of a request. For a forwarded message, the forwarding node's log names the
// original sender.
func (s *server) logRequest(message string, r *http.Request, w *auditRecord) {
	if w.by == "" {
		client, _ := s.Access.authenticate(withTLS(r)) // anonymous after an error
		w.by = client.name
	}
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		host = r.RemoteAddr
	}
	attrs := []any{"by", w.by, "from", host, "path", r.URL.Path, "status", w.status, "method", r.Method}
	if tag := w.Header().Get("ETag"); tag != "" {
		attrs = append(attrs, "spec_revision", strings.Trim(tag, `"`))
	}
	if node := r.Header.Get(forwardedByHeader); node != "" {
		attrs = append(attrs, "through", node)
	}
	s.Log.Info(message, attrs...)
}
