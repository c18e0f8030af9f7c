package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// nodeRequest is the body of a request about a node. The body may be empty.
type nodeRequest struct {
	node   string
	Reason string
	Force  bool
	DryRun bool `json:"dry_run"`
}

// readNodeRequest parses the body of r, and the node ID in its path.
func readNodeRequest(r *http.Request) (request nodeRequest, err error) {
	if _, err := parseQuery(r); err != nil {
		return request, err
	}
	d := json.NewDecoder(http.MaxBytesReader(nil, r.Body, 64<<10))
	d.DisallowUnknownFields()
	if err := d.Decode(&request); err != nil && !errors.Is(err, io.EOF) {
		return request, badRequest(`the body is not {"reason": "…"}: %v`, err)
	}
	request.node = r.PathValue("node")
	if err := cluster.CheckID(request.node); err != nil {
		return request, badRequest("node: %v", err)
	}
	return request, nil
}

// cordonNode handles POST /v1/nodes/{node}/cordon.
func (s *server) cordonNode(r *http.Request) (any, error) {
	request, err := readNodeRequest(r)
	if err != nil {
		return nil, err
	}
	return s.Control.Cordon(r.Context(), request.node, request.Reason, request.Force)
}

// uncordonNode handles POST /v1/nodes/{node}/uncordon.
func (s *server) uncordonNode(r *http.Request) (any, error) {
	request, err := readNodeRequest(r)
	if err != nil {
		return nil, err
	}
	return s.Control.Uncordon(r.Context(), request.node)
}

// drainNode handles POST /v1/nodes/{node}/drain. It fails with 409 if a resource can run nowhere else and force is not
// set.
func (s *server) drainNode(r *http.Request) (any, error) {
	request, err := readNodeRequest(r)
	if err != nil {
		return nil, err
	}
	d, err := s.Control.Drain(r.Context(), request.node, control.DrainOptions{Reason: request.Reason, Force: request.Force, DryRun: request.DryRun})
	if errors.Is(err, control.ErrBound) {
		return nil, httpError{http.StatusConflict, fmt.Sprintf(`%d of the resources that %s holds can run nowhere else, such as %s: %s; with "force": true they keep running there`,
			len(d.Bound), d.Node, d.Bound[0].Key, d.Bound[0].Detail)}
	}
	return d, err
}

// KillRequested is the log message with which a node requests that drm dev kill a worker. drm dev reads the logs of all
// nodes and knows their processes. The attribute "of" names the node.
const KillRequested = "kill asked for"

// killWorker handles POST /v1/nodes/{node}/kill by logging KillRequested. It responds first, because the worker to be
// killed may be this process.
func (s *server) killWorker(w http.ResponseWriter, r *http.Request) {
	request, err := readNodeRequest(r)
	var info cluster.ClusterInfo
	if err == nil {
		info, err = s.fetchClusterInfo(r.Context())
	}
	i := slices.IndexFunc(info.Nodes, func(n cluster.NodeInfo) bool { return n.ID == request.node && control.IsLive(n) })
	if err == nil && i < 0 {
		err = httpError{http.StatusNotFound, fmt.Sprintf("there is no live node %s; GET /v1/cluster lists the nodes", request.node)}
	}
	if err != nil {
		s.writeError(w, err)
		return
	}
	s.writeJSON(w, http.StatusOK, control.Cordon{Node: request.node, Held: info.Nodes[i].Held})
	_ = http.NewResponseController(w).Flush() // fails only if the client is gone
	s.Log.Info(KillRequested, "of", request.node)
}

type locksResponse struct {
	Items     []control.Lock     `json:"items"`
	Schedules []control.Schedule `json:"schedules,omitempty"`
}

// listLocks handles GET /v1/locks. It returns every held lock with its holder and waiters, and the schedules, as
// drm get locks does.
func (s *server) listLocks(r *http.Request) (any, error) {
	if _, err := parseQuery(r); err != nil {
		return nil, err
	}
	locks, schedules, err := s.Control.ListLocksAndSchedules(r.Context())
	return locksResponse{locks, schedules}, err
}
