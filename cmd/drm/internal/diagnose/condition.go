package diagnose

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/server"
)

// fetchCondition fetches the condition of n, and lets n call other nodes for two thirds of timeouts.NodeCall.
func fetchCondition(ctx context.Context, caller *server.Caller, n cluster.Node) (c node.Condition, err error) {
	err = caller.Read(ctx, n, fmt.Sprint("/v1/condition?peers_timeout_ms=", min(timeouts.NodeCall.Duration()*2/3, node.MaxPeersTimeout).Milliseconds()), "", &c)
	if err == nil && c.Flags == nil { // JSON, but no condition
		err = server.ErrForeign
	}
	return c, err
}

// hasStatus reports whether err is a node's error response with the given status.
func hasStatus(err error, status int) bool {
	response, ok := errors.AsType[*server.ResponseError](err)
	return ok && response.Status == status
}

// reportFailedCall records the finding for a node whose condition could not be fetched. It returns true if the node
// does without the API.
//
// A Go program may publish an address for its own protocol, and then counts as a node without a port. A node with the
// built-in kinds may not, because other nodes forward send, tail and rates to it.
func (d *doctor) reportFailedCall(n cluster.Node, err error) (withoutAPI bool) {
	remedy := "check that the node's address is reachable, and pass --token-file, or --node-cacert and --node-cert, if it requires them"
	if errors.Is(err, server.ErrForeign) || hasStatus(err, http.StatusNotFound) {
		if !slices.ContainsFunc(n.Kinds, control.IsBuiltIn) {
			d.addFinding("port", OK, "", "node %s serves no diagnostics at %s, so its open files, certificates and calls were not checked; "+
				"a Go program has them in Handler", n.ID, n.Address)
			return true
		}
		remedy = server.AddressRemedy
	}
	d.addFinding("port", Warning, remedy, "request to node %s failed: %v", n.ID, err)
	return false
}
