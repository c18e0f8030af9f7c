package node

import (
	"context"
	"errors"
	"net/http"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/internal/node/descriptors"
	"github.com/drm-cluster/drm/internal/node/server"
)

// Condition is a node's response to GET /v1/condition, which drm doctor requests.
type Condition struct {
	Flags    map[string]string `json:"flags"` // flags that should be equal on all nodes; empty for a Go program
	Open     int               `json:"open_files"`
	Limit    int               `json:"open_files_limit"` // 0 means no limit
	Warnings []string          `json:"warnings"`         // about access control on the HTTP port
	// Uptime is the time since the node was opened.
	Uptime cluster.Duration `json:"uptime"`
	// LackedCPU is when the node last lacked CPU time, if it has lately.
	LackedCPU time.Time `json:"lacked_cpu,omitzero"`

	Certificates   []certs.Expiry     `json:"certificates,omitempty"`
	Peers          []server.PeerCheck `json:"peers,omitempty"`           // only with ?peers_timeout_ms=
	HistoryFailure *HistoryFailure    `json:"history_failure,omitempty"` // why the node lacks the history from before its start
}

// MaxPeersTimeout is the longest time that a request may allow for a node's calls to other nodes. It is well below
// the server's write timeout of 30 s, after which the result could not be sent.
const MaxPeersTimeout = 20 * time.Second

// conditionRoute returns the route that serves the node's Condition.
func (n *Node) conditionRoute() server.Route {
	return server.Route{
		Path: "/v1/condition", Description: "the node's flags, open files, certificates and HTTP port warnings, for drm doctor; ?peers_timeout_ms=",
		Answer: func(r *http.Request) (any, error) {
			q, err := server.Query(r, "peers_timeout_ms")
			if err != nil {
				return nil, err
			}
			timeout, err := server.ParseIntParam("peers_timeout_ms", q.Get("peers_timeout_ms"), 0, 1, int(MaxPeersTimeout.Milliseconds()))
			if err != nil {
				return nil, err
			}
			c := n.readCondition()
			if timeout > 0 {
				c.Peers = n.checkPeers(r.Context(), time.Duration(timeout)*time.Millisecond)
			}
			return c, nil
		},
	}
}

// readCondition returns the node's Condition without Peers.
func (n *Node) readCondition() Condition {
	c := Condition{
		Flags: map[string]string{}, Warnings: []string{}, Uptime: cluster.Duration(time.Since(n.openedAt)),
		LackedCPU: n.shortage.LastSeen(), Certificates: n.Certificates(), HistoryFailure: n.historyFailure.Load(),
	}
	if n.cfg.DescribeFlags != nil {
		flags, warnings := n.cfg.DescribeFlags()
		c.Flags, c.Warnings = flags, append(c.Warnings, warnings...)
	}
	files, _ := descriptors.Read() // after an error, no limit is reported
	c.Limit = files.Limit
	open, err := os.ReadDir("/proc/self/fd")
	c.Open = len(open)
	if errors.Is(err, syscall.EMFILE) {
		c.Open = c.Limit // no descriptor is left for reading the directory
	}
	return c
}

// Certificates returns the expiries of all certificates on which the node depends.
func (n *Node) Certificates() []certs.Expiry {
	all := slices.Clone(n.access.ReadExpiries())
	if n.etcd != nil {
		all = append(all, n.etcd.Certificates()...)
	}
	if n.running.Load() && n.extension.Certificates != nil { // until Run, Extend may write the field
		all = append(all, n.extension.Certificates()...)
	}
	return all
}

// checkPeers calls other nodes with this node's credentials, and returns the results within timeout.
func (n *Node) checkPeers(ctx context.Context, timeout time.Duration) []server.PeerCheck {
	info, _ := n.clusterInfo(ctx) // without a view there is no node to call
	return server.CheckPeers(ctx, n.access.Caller(), n.ID(), control.SelectLive(info.Nodes), timeout)
}

// HistoryFailure is a failed attempt of a starting node to fetch the history from another node.
type HistoryFailure struct {
	server.PeerCheck
	Term cluster.TermID `json:"term"` // of the other node
	At   time.Time      `json:"at"`
}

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
