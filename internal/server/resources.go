package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

const (
	pageStandard = 500
	pageMost     = 5000
)

func (s *server) clusterInfo(r *http.Request) (any, error) {
	if _, err := query(r); err != nil {
		return nil, err
	}
	info, err := s.Cluster.Info(r.Context())
	if err != nil {
		return nil, err
	}
	// Whoever reads a list wants one that is empty, not null.
	info.Nodes = append([]cluster.NodeInfo{}, info.Nodes...)
	info.Examples = append([]cluster.PendingInfo{}, info.Examples...)
	for i := range info.Examples {
		info.Examples[i].Hindered(s.trouble())
	}
	info.Malformed = append([]cluster.MalformedInfo{}, info.Malformed...)
	if info.Pending == nil {
		info.Pending = map[string]cluster.Unheld{}
	}
	return clusterAnswer{info, info.Rev}, nil
}

// resources tells a page of resources in the order of their keys.
func (s *server) resources(r *http.Request) (any, error) {
	q, err := query(r, "kind", "state", "limit", "after")
	if err != nil {
		return nil, err
	}
	kind, after := q.Get("kind"), cluster.Key{}
	limit, err := Number("limit", q.Get("limit"), pageStandard, 1, pageMost)
	if err != nil {
		return nil, err
	}
	if text := q.Get("after"); text != "" {
		k, id, _ := strings.Cut(text, "/")
		if after, err = control.ParseKey(k, id); err != nil {
			return nil, badRequest("after is %q; it must be KIND/ID, such as the next of the page before", text)
		}
	}
	if kind != "" {
		if err := cluster.CheckID(kind); err != nil {
			return nil, badRequest("kind: %v", err)
		}
	}
	var states []string
	if q.Get("state") != "" {
		states = strings.Split(q.Get("state"), ",")
	}
	return s.resourcePage(r.Context(), kind, control.NewStateFilter(states...), after, limit)
}

// resourcePage returns the first limit resources after a key that the filter selects.
func (s *server) resourcePage(ctx context.Context, kind string, filter control.StateFilter, after cluster.Key, limit int) (pageAnswer, error) {
	page := pageAnswer{Stale: s.stale(), Items: []resourceAnswer{}}
	// One more than the limit shows whether there is a next page.
	for batch := limit + 1; ; batch = pageMost {
		infos, err := s.Cluster.Resources(ctx, kind, after, batch)
		if err != nil {
			return page, err
		}
		reports, err := s.Control.Reports(ctx, infos...)
		if err != nil && page.Stale == nil { // who holds what is worth having without phases
			page.Warnings = []string{"phases are unknown: " + err.Error()}
		}
		for _, report := range reports {
			if !filter.Match(&report) {
				continue
			}
			if len(page.Items) == limit {
				page.Next = page.Items[limit-1].Key.String()
				break
			}
			page.Items = append(page.Items, s.outline(report))
		}
		if page.Next != "" || len(infos) < batch {
			page.Warnings = append(page.Warnings, filter.Warnings()...)
			return page, nil
		}
		after = infos[batch-1].Key
	}
}

// getResource serves one resource, with the revision of its spec as the ETag.
func (s *server) getResource(w http.ResponseWriter, r *http.Request) {
	s.asked(func(r *http.Request) (any, error) { return s.resource(w.Header(), r) })(w, r)
}

// resource answers with one resource and its spec. If the store doesn't answer, it answers with what the view has.
func (s *server) resource(header http.Header, r *http.Request) (any, error) {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return nil, err
	}
	viewRev := s.Cluster.Stats().Rev
	info, known, err := s.Cluster.Resource(r.Context(), key)
	if err != nil {
		return nil, err
	}
	var view *cluster.ResourceInfo
	if known {
		view = &info
	}
	report, spec, err := s.Control.Detail(r.Context(), key, view, viewRev)
	switch {
	case errors.Is(err, cluster.ErrNoResource):
		return nil, s.unknown(key)
	case err != nil && !known:
		return nil, err
	case err != nil:
		return detailAnswer{resourceAnswer: s.outline(s.Control.Report(info, nil)), Stale: s.stale(), SpecError: "etcd was not read: " + err.Error()}, nil
	}
	d := detailAnswer{resourceAnswer: s.outline(report), Status: report.Status}
	if spec.Deleted {
		d.SpecError = "it has been removed"
		return d, precondition(r)(0)
	}
	if d.Spec, d.Redacted, err = redact(spec.Value); err != nil {
		d.SpecError = err.Error()
	}
	header.Set("ETag", entityTag(spec.Rev))
	return d, precondition(r)(spec.Rev)
}

// explain answers why a resource is where it is, by the plan that all nodes make.
func (s *server) explain(r *http.Request) (any, error) {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return nil, err
	}
	snapshot, err := s.Control.Snapshot(r.Context())
	if err != nil {
		return nil, err
	}
	e, err := s.Control.Explain(r.Context(), snapshot, key)
	if errors.Is(err, cluster.ErrNoResource) {
		return nil, s.unknown(key)
	} else if err != nil {
		return nil, err
	}
	e.State = e.RunningState()
	return e, nil
}

// unknown says that there is no such resource, and how to find those there are.
func (s *server) unknown(key cluster.Key) problem {
	kinds := slices.Sorted(maps.Keys(s.Cluster.Stats().Resources))
	hint := "those of its kind are at /v1/resources?kind=" + key.Kind
	if !slices.Contains(kinds, key.Kind) {
		hint = "there is no resource of that kind"
		if len(kinds) > 0 {
			hint += "; kinds there are: " + strings.Join(kinds[:min(len(kinds), 20)], ", ")
		}
	}
	return problem{http.StatusNotFound, fmt.Sprintf("no resource %s (no key %s%s); %s",
		key, s.Prefix, cluster.ResourcePath(key), hint)}
}

// keyWithoutQuery returns the resource that the path of a request names, for a route without parameters.
func keyWithoutQuery(r *http.Request) (cluster.Key, error) {
	if _, err := query(r); err != nil {
		return cluster.Key{}, err
	}
	return Key(r)
}

// query reads the query strictly: a parameter misspelt would otherwise be one left out.
func query(r *http.Request, allowed ...string) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, badRequest("read query: %v", err)
	}
	for _, name := range slices.Sorted(maps.Keys(q)) {
		switch {
		case len(allowed) == 0:
			return nil, badRequest("unknown parameter %q; there are none here", name)
		case !slices.Contains(allowed, name):
			return nil, badRequest("unknown parameter %q; known are %s", name, strings.Join(allowed, ", "))
		case len(q[name]) > 1:
			return nil, badRequest("%s is given %d times; give it once", name, len(q[name]))
		}
	}
	return q, nil
}
