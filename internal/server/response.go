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
	"github.com/drm-cluster/drm/internal/control"
)

// httpError is an error that the caller can do something about; its text says what.
type httpError struct {
	status int
	text   string
}

func (p httpError) Error() string { return p.text }

func badRequest(format string, args ...any) httpError {
	return httpError{http.StatusBadRequest, fmt.Sprintf(format, args...)}
}

// writeError tells an error. One that is no problem of the caller's is the node's: it can't reach its loop in time.
func (s *server) writeError(w http.ResponseWriter, err error) {
	if invalid, ok := errors.AsType[*control.InvalidSpecError](err); ok {
		s.writeJSON(w, http.StatusUnprocessableEntity, invalidSpecResponse{invalid.Error(), invalid.Mistakes[0].Field, invalid.Mistakes})
		return
	}
	var p httpError
	var stale *cluster.Stale
	if errors.As(err, &stale) { // logged once already
		p = httpError{http.StatusServiceUnavailable, stale.Error()}
	} else if _, unknown := errors.AsType[*control.UnknownNodeError](err); unknown {
		p = httpError{http.StatusNotFound, err.Error()}
	} else if !errors.As(err, &p) {
		s.Log.Warn("http request not answered", "err", err)
		p = httpError{http.StatusServiceUnavailable, err.Error() + "; see /readyz?verbose, or ask another node"}
	}
	s.writeJSON(w, p.status, map[string]string{"error": p.text})
}

// writeJSON sends a value as JSON, indented: it is read with curl as often as by a program.
func (s *server) writeJSON(w http.ResponseWriter, status int, value any) {
	s.writeJSONWithIndent(w, status, value, "  ")
}

// writeJSONWithIndent sends a value as JSON.
func (s *server) writeJSONWithIndent(w http.ResponseWriter, status int, value any, indent string) {
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", indent)
	if err := encoder.Encode(value); err != nil {
		s.Log.Error("encode answer", "err", err)
		status = http.StatusInternalServerError
		body.Reset()
		body.WriteString(`{"error": "this node can't encode its answer; its log says more"}` + "\n")
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(body.Len())) // so that it is whole as soon as it is flushed
	w.WriteHeader(status)
	w.Write(body.Bytes()) //nolint:errcheck // a caller who is gone needs no answer
}

// methodNotAllowed refuses what is not one of the methods that a path serves.
func (s *server) methodNotAllowed(served []string) http.HandlerFunc {
	allowed := strings.ReplaceAll(strings.Join(served, ", "), http.MethodGet, "GET, HEAD")
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Allow", allowed)
		s.writeError(w, httpError{http.StatusMethodNotAllowed, fmt.Sprintf("%s is not possible here, only %s", r.Method, strings.Join(served, ", "))})
	}
}

func (s *server) notFound(w http.ResponseWriter, r *http.Request) {
	hint := "GET / lists what there is"
	if kind, ok := strings.CutPrefix(r.URL.Path, "/v1/resources/"); ok && kind != "" {
		kind, _, _ = strings.Cut(kind, "/")
		hint = "a resource is at /v1/resources/KIND/ID, and those of a kind at /v1/resources?kind=" + kind
	}
	s.writeError(w, httpError{http.StatusNotFound, fmt.Sprintf("there is nothing at %s; %s", r.URL.Path, hint)})
}

func (s *server) denyCrossOrigin(w http.ResponseWriter, r *http.Request) {
	s.writeError(w, httpError{http.StatusForbidden, "a page of another origin sent this; nothing can be written from there. A reverse proxy must pass the Host header on"})
}

// serveIndex lists what there is: as JSON to those who ask for it, else as text. Browsers get the page.
func (s *server) serveIndex(w http.ResponseWriter, r *http.Request) {
	if strings.Contains(r.Header.Get("Accept"), "text/html") && !s.probesOnly {
		s.servePage(w, r)
		return
	}
	type endpoint struct {
		Method string `json:"method"`
		Path   string `json:"path"`
		Says   string `json:"says"`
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
		fmt.Fprintf(columns, "%s %s\t%s\n", e.Method, e.Path, e.Says)
	}
	columns.Flush()
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Write(body.Bytes()) //nolint:errcheck // a caller who is gone needs no answer
}

type invalidSpecResponse struct {
	Error    string            `json:"error"`
	Field    string            `json:"field,omitempty"` // of the first mistake
	Mistakes []control.Mistake `json:"mistakes"`
}

// The types below are those of package cluster with their 64-bit numbers told as strings: a field of the outer
// struct hides the inner one of the same name.

type clusterResponse struct {
	cluster.ClusterInfo
	Rev int64 `json:"revision,string"`
}

type resourceResponse struct {
	Path string `json:"key"` // in the store, in full
	control.Resource
}

type detailResponse struct {
	resourceResponse
	Stale     *cluster.Stale  `json:"stale,omitempty"`
	Spec      json.RawMessage `json:"spec"`
	Redacted  []string        `json:"redacted,omitempty"` // where in spec something is masked
	SpecError string          `json:"spec_error,omitempty"`
	Status    *control.Status `json:"status,omitempty"` // what its holder wrote about its trouble
}

type pageResponse struct {
	Stale    *cluster.Stale     `json:"stale,omitempty"`
	Items    []resourceResponse `json:"items"`
	Next     string             `json:"next,omitempty"` // the after of the next page; absent on the last
	Warnings []string           `json:"warnings,omitempty"`
}

func (s *server) newResourceResponse(r control.Resource) resourceResponse {
	if r.Status == nil { // else an earlier holder's trouble may still go on
		r.State = r.RunningState()
	}
	return resourceResponse{s.Prefix + cluster.ResourcePath(r.Key), r}
}
