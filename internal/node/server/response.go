package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/control"
)

// httpError is an error with an HTTP status. Its text is sent to the client, and should include what to do.
type httpError struct {
	status int
	text   string
}

func (e httpError) Error() string { return e.text }

func badRequest(format string, args ...any) httpError {
	return httpError{http.StatusBadRequest, fmt.Sprintf(format, args...)}
}

// writeError sends err as a JSON error response. An error without a known status is the node's own, such as a timeout
// of its loop, and is logged and sent as 503. A 429 has a Retry-After of 1 s, unless the caller has set one.
func (s *server) writeError(w http.ResponseWriter, err error) {
	if invalid, ok := errors.AsType[*control.InvalidSpecError](err); ok {
		s.writeJSON(w, http.StatusUnprocessableEntity, invalidSpecResponse{invalid.Error(), invalid.Mistakes[0].Field, invalid.Mistakes})
		return
	}
	var p httpError
	if stale, ok := errors.AsType[*cluster.Stale](err); ok { // logged once already
		p = httpError{http.StatusServiceUnavailable, stale.Error()}
	} else if _, unknown := errors.AsType[*control.UnknownNodeError](err); unknown {
		p = httpError{http.StatusNotFound, err.Error()}
	} else if !errors.As(err, &p) {
		s.Log.Warn("http request failed", "err", err)
		p = httpError{http.StatusServiceUnavailable, err.Error() + "; see /readyz?verbose, or try another node"}
	}
	if p.status == http.StatusTooManyRequests && w.Header().Get("Retry-After") == "" {
		w.Header().Set("Retry-After", "1")
	}
	s.writeJSON(w, p.status, map[string]string{"error": p.text})
}

// writeJSON sends value as JSON. It indents the output, which is often read with curl.
func (s *server) writeJSON(w http.ResponseWriter, status int, value any) {
	s.writeFormattedJSON(w, status, value, scan.Indent)
}

// writeFormattedJSON sends value as the JSON that format makes of its compact encoding.
func (s *server) writeFormattedJSON(w http.ResponseWriter, status int, value any, format func([]byte) []byte) {
	body, err := scan.Append(nil, value)
	if err != nil {
		s.Log.Error("encode response", "err", err)
		status, body = http.StatusInternalServerError, []byte(`{"error":"this node can't encode its response; see its log"}`)
	}
	body = append(format(body), '\n')
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body))) // so that a flush completes the response
	w.WriteHeader(status)
	w.Write(body) //nolint:errcheck // fails only if the client is gone
}

// methodNotAllowed returns a handler that responds with 405 and lists the served methods.
func (s *server) methodNotAllowed(served []string) http.HandlerFunc {
	allowed := strings.ReplaceAll(strings.Join(served, ", "), http.MethodGet, "GET, HEAD")
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Allow", allowed)
		s.writeError(w, httpError{http.StatusMethodNotAllowed, fmt.Sprintf("method %s is not allowed here, only %s", r.Method, strings.Join(served, ", "))})
	}
}

// noRouteMessage begins the error for an unknown path, also in release 0.7.
const noRouteMessage = "there is nothing at"

// notFound responds with 404 and a hint at the right path.
func (s *server) notFound(w http.ResponseWriter, r *http.Request) {
	hint := "GET / lists the routes"
	if kind, ok := strings.CutPrefix(r.URL.Path, "/v1/resources/"); ok && kind != "" {
		kind, _, _ = strings.Cut(kind, "/")
		hint = "a resource is at /v1/resources/KIND/ID, and those of a kind at /v1/resources?kind=" + kind
	}
	s.writeError(w, httpError{http.StatusNotFound, fmt.Sprintf("%s %s; %s", noRouteMessage, r.URL.Path, hint)})
}

// denyCrossOrigin responds with 403 to a write from a page of another origin.
func (s *server) denyCrossOrigin(w http.ResponseWriter, r *http.Request) {
	s.writeError(w, httpError{http.StatusForbidden, "a page of another origin sent this request, and cross-origin writes are not allowed; a reverse proxy must forward the Host header"})
}

// serveIndex serves the web page to browsers. To other clients it lists the routes, as JSON or text according to
// Accept.
func (s *server) serveIndex(w http.ResponseWriter, r *http.Request) {
	if acceptsHTML(r) && !s.probesOnly {
		s.serveWebPage(w, r)
		return
	}
	type endpoint struct {
		Method      string `json:"method"`
		Path        string `json:"path"`
		Description string `json:"says"`
	}
	var list []endpoint
	for _, r := range s.served {
		list = append(list, endpoint{r.method, strings.TrimSuffix(r.path, "{$}"), r.summary})
	}
	if strings.Contains(r.Header.Get("Accept"), "application/json") {
		s.writeJSON(w, http.StatusOK, struct {
			Node      string     `json:"node"`
			Version   string     `json:"version"`
			Endpoints []endpoint `json:"endpoints"`
		}{s.Node, s.Version, list})
		return
	}
	var body bytes.Buffer
	fmt.Fprintf(&body, "drm %s, node %s\n\n", s.Version, s.Node)
	columns := tabwriter.NewWriter(&body, 0, 0, 2, ' ', 0)
	for _, e := range list {
		fmt.Fprintf(columns, "%s %s\t%s\n", e.Method, e.Path, e.Description)
	}
	columns.Flush()
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Write(body.Bytes()) //nolint:errcheck // fails only if the client is gone
}

// acceptsHTML reports whether r comes from a browser that navigates.
func acceptsHTML(r *http.Request) bool { return strings.Contains(r.Header.Get("Accept"), "text/html") }

type invalidSpecResponse struct {
	Error    string            `json:"error"`
	Field    string            `json:"field,omitempty"` // the field of the first mistake
	Mistakes []control.Mistake `json:"mistakes"`
}

// The following types embed types of package cluster and encode their 64-bit numbers as strings. A field of the outer
// struct hides the embedded field of the same name.

type clusterResponse struct {
	cluster.ClusterInfo
	Rev   int64  `json:"revision,string"`
	Alarm string `json:"alarm,omitempty"`
}

type resourceResponse struct {
	Path string `json:"key"` // the full etcd key
	control.Resource
}

type detailResponse struct {
	resourceResponse
	Stale     *cluster.Stale  `json:"stale,omitempty"`
	Spec      json.RawMessage `json:"spec"`
	Redacted  []string        `json:"redacted,omitempty"` // paths of the masked fields in spec
	SpecError string          `json:"spec_error,omitempty"`
	Status    *control.Status `json:"status,omitempty"` // the holder's error report
}

type pageResponse struct {
	Stale    *cluster.Stale     `json:"stale,omitempty"`
	Items    []resourceResponse `json:"items"`
	Next     string             `json:"next,omitempty"` // the after parameter for the next page; absent on the last page
	Warnings []string           `json:"warnings,omitempty"`
}

// newResourceResponse adds the full etcd key to r, and sets its state to the running state unless it has a status
// record.
func (s *server) newResourceResponse(r control.Resource) resourceResponse {
	if r.Status == nil { // otherwise an earlier holder's failure may still apply
		r.State = r.RunningState()
	}
	return resourceResponse{s.Prefix + cluster.ResourcePath(r.Key), r}
}
