package server

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// KillAsked is the log line by which a node of drm dev has a worker killed, whose process drm dev knows: it reads the
// logs of all nodes. Its field "of" names the node.
const KillAsked = "kill asked for"

// kill has the worker of a node killed. It answers first, since that may be the worker which answers.
func (s *server) kill(w http.ResponseWriter, r *http.Request) {
	request, err := readNodeRequest(r)
	var info cluster.ClusterInfo
	if err == nil {
		info, err = s.info(r.Context())
	}
	i := slices.IndexFunc(info.Nodes, func(n cluster.NodeInfo) bool { return n.ID == request.node && control.IsLive(n) })
	if err == nil && i < 0 {
		err = problem{http.StatusNotFound, fmt.Sprintf("no node %s is there; GET /v1/cluster lists those that are", request.node)}
	}
	if err != nil {
		s.refuse(w, err)
		return
	}
	s.tell(w, http.StatusOK, control.Cordon{Node: request.node, Held: info.Nodes[i].Held})
	_ = http.NewResponseController(w).Flush() // a caller who is gone needs no answer
	s.Log.Info(KillAsked, "of", request.node)
}
