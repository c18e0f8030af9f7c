package node

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/internal/node/server"
)

// Certificates returns the expiries of all certificates on which the node depends.
func (n *Node) Certificates() []certs.Expiry {
	all := slices.Clone(server.ReadExpiries(n.access))
	if n.etcd != nil {
		all = append(all, n.etcd.Certificates()...)
	}
	if n.running.Load() && n.extension.Certificates != nil { // until Run, Extend may write the field
		all = append(all, n.extension.Certificates()...)
	}
	return all
}

// CheckPeers calls other nodes with this node's credentials, and returns the results within timeout.
func (n *Node) CheckPeers(ctx context.Context, timeout time.Duration) []server.PeerCheck {
	info, _ := n.clusterInfo(ctx) // without a view there is no node to call
	return server.CheckPeers(ctx, n.access.Caller(), n.ID(), control.SelectLive(info.Nodes), timeout)
}

// LackedCPU returns when the node last lacked CPU time, or the zero time if it has not lately.
func (n *Node) LackedCPU() time.Time { return n.shortage.LastSeen() }

// HistoryFailure is a failed attempt of a starting node to fetch the history from another node.
type HistoryFailure struct {
	server.PeerCheck
	Term cluster.TermID `json:"term"` // of the other node
	At   time.Time      `json:"at"`
}

// HistoryFailure returns why the node lacks the history from before its start. It returns nil if the node has fetched
// that history, or no other node had one.
func (n *Node) HistoryFailure() *HistoryFailure { return n.historyFailure.Load() }

// fetchHistory is a history.FetchFunc that logs and records failures.
func (n *Node) fetchHistory(ctx context.Context, other cluster.Node, rev int64) (*history.Result, error) {
	result, err := n.access.Caller().WholeHistory(ctx, other, rev)
	response, _ := errors.AsType[*server.ResponseError](err)
	switch {
	case err == nil:
		if n.historyFailure.Swap(nil) != nil {
			n.log.Info("fetched the history", "from", other.ID)
		}
	case other.ID == n.ID(), errors.Is(ctx.Err(), context.Canceled): // the key of an earlier run, or the node is leaving
	case response != nil && response.Status == http.StatusServiceUnavailable: // the other node has no history yet
	default:
		check := server.NewPeerCheck(other, err)
		n.historyFailure.Store(&HistoryFailure{check, other.Term, time.Now()})
		n.log.Warn("fetching the history failed; unless another node supplies it, this node's history begins now",
			"from", other.ID, "err", check.Error, "remedy", check.Remedy)
	}
	return result, err
}
