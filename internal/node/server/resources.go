package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics/rates"
)

const (
	defaultPageSize = 500
	maxPageSize     = 5000
)

// getCluster handles GET /v1/cluster.
func (s *server) getCluster(r *http.Request) (any, error) {
	if _, err := parseQuery(r); err != nil {
		return nil, err
	}
	info, err := s.Cluster.Info(r.Context())
	if err != nil {
		return nil, err
	}
	// Empty lists are encoded as [], not as null.
	info.Nodes = append([]cluster.NodeInfo{}, info.Nodes...)
	info.Examples = append([]cluster.PendingInfo{}, info.Examples...)
	for i := range info.Examples {
		info.Examples[i].SetWriteError(s.storeError())
	}
	info.Malformed = append([]cluster.MalformedInfo{}, info.Malformed...)
	if info.Pending == nil {
		info.Pending = map[string]cluster.Unheld{}
	}
	return clusterResponse{info, info.Rev, s.Control.Alarm()}, nil
}

// listResources handles GET /v1/resources. It returns a page of resources, ordered by key.
func (s *server) listResources(r *http.Request) (any, error) {
	q, err := parseQuery(r, "kind", "state", "limit", "after")
	if err != nil {
		return nil, err
	}
	kind, after := q.Get("kind"), cluster.Key{}
	limit, err := ParseLimitParam(q, defaultPageSize, maxPageSize)
	if err != nil {
		return nil, err
	}
	if text := q.Get("after"); text != "" {
		k, id, _ := strings.Cut(text, "/")
		if after, err = control.ParseKey(k, id); err != nil {
			return nil, badRequest("after is %q; it must be KIND/ID, such as the field next of the previous page", text)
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
	return s.resourcePage(r, kind, control.NewStateFilter(states...), after, limit)
}

// resourcePage returns the first limit resources after a key that the filter selects. If they are not the very next
// ones, it lists the records of all resources once, and reads the keys only of those that the filter then selects.
// Healthy resources have no records but their claims, so a search for trouble among them reads almost nothing.
func (s *server) resourcePage(r *http.Request, kind string, filter control.StateFilter, after cluster.Key, limit int) (pageResponse, error) {
	ctx, reporter := r.Context(), s.controlFor(r)
	page := pageResponse{Stale: s.staleness(), Items: []resourceResponse{}}
	var records *control.Records
	// One more than the limit shows whether there is a next page.
	for batch, isFirst := limit+1, true; ; batch, isFirst = maxPageSize, false {
		infos, err := s.Cluster.Resources(ctx, kind, after, batch)
		if err != nil {
			return page, err
		}
		candidates := infos
		if records != nil {
			candidates = slices.DeleteFunc(slices.Clone(infos), func(info cluster.ResourceInfo) bool {
				return !filter.Match(new(reporter.Report(info, records)))
			})
		}
		reports, err := reporter.Reports(ctx, candidates...)
		if err != nil && page.Stale == nil { // the holders are useful even without phases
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
			page.Items = append(page.Items, s.newResourceResponse(report))
		}
		if page.Next != "" || len(infos) < batch {
			page.Warnings = append(page.Warnings, filter.Warnings()...)
			return page, nil
		}
		after = infos[batch-1].Key
		if isFirst && err == nil {
			if records, err = s.Control.ListRecords(ctx, kind, filter.NeedsClaims()); err != nil {
				records = nil // Reports then says that phases are unknown
			}
		}
	}
}

// getResource serves one resource, with the revision of its spec as the ETag.
func (s *server) getResource(w http.ResponseWriter, r *http.Request) {
	s.loopHandler(func(r *http.Request) (any, error) { return s.describeResource(w.Header(), r) })(w, r)
}

// describeResource returns one resource with its spec, and sets the ETag in header. If etcd can't be read, it
// returns the resource from the view, without the spec.
func (s *server) describeResource(header http.Header, r *http.Request) (any, error) {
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
	report, spec, err := s.controlFor(r).Detail(r.Context(), key, view, viewRev)
	switch {
	case errors.Is(err, cluster.ErrNoResource), err == nil && spec.Deleted: // the view may lag behind a removal
		return nil, s.resourceNotFound(key)
	case err != nil && !known:
		return nil, err
	case err != nil:
		return detailResponse{resourceResponse: s.newResourceResponse(s.controlFor(r).Report(info, nil)), Stale: s.staleness(), SpecError: "etcd was not read: " + err.Error()}, nil
	}
	d := detailResponse{resourceResponse: s.newResourceResponse(report), Status: report.Status}
	d.Spec, d.Redacted, err = s.showSpec(r, spec.Value)
	if err != nil {
		d.SpecError = err.Error()
	}
	header.Set("ETag", entityTag(spec.Rev))
	return d, precondition(r)(spec.Rev)
}

// showSpec returns a spec as the sender of r may see it, and its masked fields. Only the permission put shows secrets.
func (s *server) showSpec(r *http.Request, spec []byte) (shown json.RawMessage, masked []string, err error) {
	switch sees, mayPut := s.seesSpecs(r); {
	case mayPut:
		shown, err = mask.Normalize(spec)
		return shown, nil, err
	case sees:
		return mask.Spec(spec)
	}
	return nil, nil, errors.New("specs are shown only to clients with the permission put")
}

// explainPlacement handles GET /v1/resources/{kind}/{id}/explain, using the plan that all nodes compute.
func (s *server) explainPlacement(r *http.Request) (any, error) {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return nil, err
	}
	snapshot, err := s.Control.Snapshot(r.Context())
	if err != nil {
		return nil, err
	}
	e, err := s.controlFor(r).Explain(r.Context(), snapshot, key)
	if errors.Is(err, cluster.ErrNoResource) {
		return nil, s.resourceNotFound(key)
	} else if err != nil {
		return nil, err
	}
	e.State = e.RunningState()
	return e, nil
}

// resourceNotFound returns the 404 error for key, with a hint at the existing resources or kinds.
func (s *server) resourceNotFound(key cluster.Key) httpError {
	kinds := slices.Sorted(maps.Keys(s.Cluster.Stats().Resources))
	hint := "resources of this kind are listed at /v1/resources?kind=" + key.Kind
	if s.HasHandlers() && !slices.Contains(kinds, key.Kind) { // without handlers, the stats are empty
		hint = "there is no resource of that kind"
		if len(kinds) > 0 {
			hint += "; existing kinds: " + strings.Join(kinds[:min(len(kinds), 20)], ", ")
		}
	}
	return httpError{http.StatusNotFound, fmt.Sprintf("no resource %s (no key %s%s); %s",
		key, s.Prefix, cluster.ResourcePath(key), hint)}
}

// keyWithoutQuery returns the resource that the path of a request names, for a route without parameters.
func keyWithoutQuery(r *http.Request) (cluster.Key, error) {
	if _, err := parseQuery(r); err != nil {
		return cluster.Key{}, err
	}
	return Key(r)
}

// parseQuery parses the query of r. It rejects unknown and repeated parameters, so that a typo is not silently ignored.
func parseQuery(r *http.Request, allowed ...string) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, badRequest("read query: %v", err)
	}
	for _, name := range slices.Sorted(maps.Keys(q)) {
		switch {
		case len(allowed) == 0:
			return nil, badRequest("unknown parameter %q; this route takes none", name)
		case !slices.Contains(allowed, name):
			return nil, badRequest("unknown parameter %q; valid parameters: %s", name, strings.Join(allowed, ", "))
		case len(q[name]) > 1:
			return nil, badRequest("%s is given %d times; give it once", name, len(q[name]))
		}
	}
	return q, nil
}

// retryResource retries a failed or finished resource, whichever node holds it.
func (s *server) retryResource(r *http.Request) (any, error) {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return nil, err
	}
	result, err := s.controlFor(r).Retry(r.Context(), key) // each of its steps has a timeout
	return result, markConflict(err)
}

// markConflict gives the status 409 to the refusal of a restart or a trigger, and returns other errors unchanged.
func markConflict(err error) error {
	if errors.Is(err, control.ErrNotRestartable) || errors.Is(err, control.ErrNotTriggerable) {
		return httpError{http.StatusConflict, err.Error()}
	}
	return err
}

// restartResource restarts a resource, whichever node holds it.
func (s *server) restartResource(r *http.Request) (any, error) {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), control.RestartTimeout)
	defer cancel()
	next, err := s.Control.Restart(ctx, key)
	return next, markConflict(err)
}

// triggerTimeout limits a trigger request.
const triggerTimeout = 15 * time.Second

// triggerResource makes a resource poll, whichever node holds it.
func (s *server) triggerResource(r *http.Request) (any, error) {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), triggerTimeout)
	defer cancel()
	_, err = s.Control.Trigger(ctx, key)
	return struct{}{}, markConflict(err)
}

// The default and the greatest number of resources that GET /v1/rates lists.
const defaultRates, maxRates = 1000, 1_000_000

// activityRoutes returns the routes about the activity of running resources.
func (s *server) activityRoutes() []route {
	return []route{
		{"GET", "/v1/rates", "messages, deliveries and errors per second, and backlogs, of this node's resources or of any one resource; ?resource= ?limit=", withTimeout(queryTimeout, s.jsonHandler(s.fetchRates)), permRead},
		{"GET", "/v1/resources/{kind}/{id}/tail", "a stream of a resource's messages, from whichever node holds it (text/event-stream)", s.streamHandler(s.limitHandler(maxTails, "tails", s.serveTail)), permOperate},
		{"POST", "/v1/resources/{kind}/{id}/restart", "stop a resource gracefully and start it again", s.jsonHandler(s.restartResource), permOperate},
		{"POST", "/v1/resources/{kind}/{id}/trigger", "make an http_poll or a source poll now", s.jsonHandler(s.triggerResource), permOperate},
	}
}

// fetchRates returns the per-second rates of this node's resources or, with ?resource=, of one resource. It forwards
// the request if another node holds that resource.
func (s *server) fetchRates(r *http.Request) (any, error) {
	q, err := parseQuery(r, "resource", "limit")
	if err != nil {
		return nil, err
	}
	limit, err := ParseLimitParam(q, defaultRates, maxRates)
	if err != nil {
		return nil, err
	}
	if s.Rates == nil {
		return nil, httpError{http.StatusNotFound, "this node doesn't measure rates"}
	}
	if !q.Has("resource") {
		result := s.Rates.Snapshot(limit)
		return &result, nil
	}
	kind, id, _ := strings.Cut(q.Get("resource"), "/")
	key, err := control.ParseKey(kind, id)
	if err != nil {
		return nil, badRequest("resource is %q; it must be KIND/ID: %v", q.Get("resource"), err)
	}
	info, known, err := s.findResource(r.Context(), key)
	switch {
	case err != nil:
		return nil, err
	case !known:
		return nil, s.resourceNotFound(key)
	case info.Holder == s.Node:
		result := s.Rates.Of(key)
		return &result, nil
	case r.Header.Get(forwardedByHeader) != "":
		return nil, httpError{http.StatusConflict, fmt.Sprintf("%s has moved; try again", key)}
	case info.Holder == "":
		return nil, httpError{http.StatusServiceUnavailable, fmt.Sprintf("no node is running %s; see GET /v1/resources/%s for the reason", key, key)}
	}
	result, err := s.peers.Rates(r.Context(), holderNode(info), key, s.Node)
	if err != nil {
		return nil, httpError{http.StatusBadGateway, err.Error()}
	}
	return result, nil
}

// findResource queries the loop for one resource, and reports whether the view has it.
func (s *server) findResource(ctx context.Context, key cluster.Key) (cluster.ResourceInfo, bool, error) {
	if err := s.acquireLoopSlot(ctx); err != nil {
		return cluster.ResourceInfo{}, false, err
	}
	defer s.releaseLoopSlot()
	return s.Cluster.Resource(ctx, key)
}

// Rates fetches the per-second rates of one resource from a node. by is the ID of the forwarding node, or empty.
func (c *Caller) Rates(ctx context.Context, node cluster.Node, key cluster.Key, by string) (*rates.Report, error) {
	result := &rates.Report{}
	return result, c.Read(ctx, node, "/v1/rates?resource="+url.QueryEscape(key.String()), by, result)
}

// NodeRates fetches the per-second rates of a node and of its n busiest resources, or of defaultRates if that is more.
func (c *Caller) NodeRates(ctx context.Context, node cluster.Node, n int) (*rates.Report, error) {
	result := &rates.Report{}
	return result, c.Read(ctx, node, "/v1/rates?limit="+strconv.Itoa(max(n, defaultRates)), "", result)
}
