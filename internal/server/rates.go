package server

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/rates"
)

// The default and the greatest number of resources that GET /v1/rates lists.
const defaultRates, maxRates = 1000, 1_000_000

// activityRoutes returns the routes about the activity of running resources.
func (s *server) activityRoutes() []route {
	return []route{
		{"GET", "/v1/rates", "messages, deliveries and errors a second, and backlogs, of what this node holds; of one resource by any node: ?resource= ?limit=", s.rates, toRead},
		{"GET", "/v1/resources/{kind}/{id}/tail", "a stream of its messages, from whichever node holds it (text/event-stream)", s.tailHandler(), toOperate},
		{"POST", "/v1/resources/{kind}/{id}/restart", "stop it gracefully and start it again", s.answered(s.restartResource), toOperate},
	}
}

// rates tells what resources do in a second: all that this node holds, or one, whoever holds it.
func (s *server) rates(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), askTimeout)
	defer cancel()
	told, err := s.ratesOf(ctx, r)
	if err != nil {
		s.refuse(w, err)
		return
	}
	s.tell(w, http.StatusOK, told)
}

func (s *server) ratesOf(ctx context.Context, r *http.Request) (*rates.Told, error) {
	q, err := query(r, "resource", "limit")
	if err != nil {
		return nil, err
	}
	limit, err := Number("limit", q.Get("limit"), defaultRates, 1, maxRates)
	if err != nil {
		return nil, err
	}
	if s.Rates == nil {
		return nil, problem{http.StatusNotFound, "this node doesn't count what its resources do"}
	}
	if !q.Has("resource") {
		told := s.Rates.Tell(limit)
		return &told, nil
	}
	kind, id, _ := strings.Cut(q.Get("resource"), "/")
	key, err := control.ParseKey(kind, id)
	if err != nil {
		return nil, badRequest("resource is %q; it must be KIND/ID: %v", q.Get("resource"), err)
	}
	info, known, err := s.find(ctx, key)
	switch {
	case err != nil:
		return nil, err
	case !known:
		return nil, s.unknown(key)
	case info.Holder == s.Node:
		told := s.Rates.Of(key)
		return &told, nil
	case r.Header.Get(forwardedBy) != "":
		return nil, problem{http.StatusConflict, fmt.Sprintf("%s has moved; try again", key)}
	case info.Holder == "":
		return nil, problem{http.StatusServiceUnavailable, fmt.Sprintf("nobody runs %s now; GET /v1/resources/%s says why", key, key)}
	}
	told, err := s.between.Rates(ctx, holderNode(info), key, s.Node)
	if err != nil {
		return nil, problem{http.StatusBadGateway, err.Error()}
	}
	return told, nil
}

// find asks the loop for a resource.
func (s *server) find(ctx context.Context, key cluster.Key) (cluster.ResourceInfo, bool, error) {
	if err := s.enter(ctx); err != nil {
		return cluster.ResourceInfo{}, false, err
	}
	defer s.leave()
	return s.Cluster.Resource(ctx, key)
}

// Rates asks a node what it does in a second: all that it holds or, with a key, one resource. by is the node that
// passes the question on, if one does.
func (c *Caller) Rates(ctx context.Context, of cluster.Node, key cluster.Key, by string) (*rates.Told, error) {
	path := "/v1/rates"
	if key != (cluster.Key{}) {
		path += "?resource=" + url.QueryEscape(key.String())
	}
	told := &rates.Told{}
	return told, c.Read(ctx, of, path, by, told)
}
