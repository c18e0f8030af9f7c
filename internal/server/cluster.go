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

// nodeRequest is the body of a request about a node; it may be empty.
type nodeRequest struct {
	node   string
	Reason string
	Force  bool
	DryRun bool `json:"dry_run"`
}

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

func (s *server) cordonNode(r *http.Request) (any, error) {
	request, err := readNodeRequest(r)
	if err != nil {
		return nil, err
	}
	return s.Control.Cordon(r.Context(), request.node, request.Reason, request.Force)
}

func (s *server) uncordonNode(r *http.Request) (any, error) {
	request, err := readNodeRequest(r)
	if err != nil {
		return nil, err
	}
	return s.Control.Uncordon(r.Context(), request.node)
}

func (s *server) drainNode(r *http.Request) (any, error) {
	request, err := readNodeRequest(r)
	if err != nil {
		return nil, err
	}
	d, err := s.Control.Drain(r.Context(), request.node, control.DrainOptions{Reason: request.Reason, Force: request.Force, DryRun: request.DryRun})
	if errors.Is(err, control.ErrBound) {
		return nil, httpError{http.StatusConflict, fmt.Sprintf(`%d of the resources that %s holds can go nowhere else, such as %s: %s; with "force": true they run on there`,
			len(d.Bound), d.Node, d.Bound[0].Key, d.Bound[0].Detail)}
	}
	return d, err
}

// KillAsked is the log line by which a node of drm dev has a worker killed, whose process drm dev knows: it reads the
// logs of all nodes. Its field "of" names the node.
const KillAsked = "kill asked for"

// killWorker has the worker of a node killed. It answers first, since that may be the worker which answers.
func (s *server) killWorker(w http.ResponseWriter, r *http.Request) {
	request, err := readNodeRequest(r)
	var info cluster.ClusterInfo
	if err == nil {
		info, err = s.fetchClusterInfo(r.Context())
	}
	i := slices.IndexFunc(info.Nodes, func(n cluster.NodeInfo) bool { return n.ID == request.node && control.IsLive(n) })
	if err == nil && i < 0 {
		err = httpError{http.StatusNotFound, fmt.Sprintf("no node %s is there; GET /v1/cluster lists those that are", request.node)}
	}
	if err != nil {
		s.writeError(w, err)
		return
	}
	s.writeJSON(w, http.StatusOK, control.Cordon{Node: request.node, Held: info.Nodes[i].Held})
	_ = http.NewResponseController(w).Flush() // a caller who is gone needs no answer
	s.Log.Info(KillAsked, "of", request.node)
}

type locksResponse struct {
	Items []control.Lock `json:"items"`
}

// listLocks answers with every lock that is held, its holder and its waiters.
func (s *server) listLocks(r *http.Request) (any, error) {
	if _, err := parseQuery(r); err != nil {
		return nil, err
	}
	locks, err := s.Control.Locks(r.Context())
	return locksResponse{locks}, err
}
