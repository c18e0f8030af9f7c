package kinds

import (
	"context"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/resources/websocket"
)

// receiveCheck runs on a node with a Receive callback, and warns of each node that runs the built-in kinds without one:
// that node writes its share of the feeds without a sink to its own standard output.
type receiveCheck struct {
	env    node.Env
	joined chan struct{}
}

func newReceiveCheck(env node.Env) receiveCheck { return receiveCheck{env, make(chan struct{}, 1)} }

func (c receiveCheck) observe(e cluster.Event) {
	if e.Type == cluster.NodeJoined || e.Type == cluster.TermStarted {
		select {
		case c.joined <- struct{}{}:
		default:
		}
	}
}

func (c receiveCheck) run(ctx context.Context) error {
	warned := map[string]bool{}
	for {
		select {
		case <-c.joined:
			warned = warnOfNodesWithoutReceive(ctx, c.env, warned)
		case <-ctx.Done():
			return nil
		}
	}
}

// warnOfNodesWithoutReceive logs each such node that is not in warned, and returns all of them.
func warnOfNodesWithoutReceive(ctx context.Context, env node.Env, warned map[string]bool) map[string]bool {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	info, err := env.Cluster(ctx)
	if err != nil {
		return warned
	}
	without := map[string]bool{}
	for _, n := range info.Nodes {
		if n.Labels[cluster.ReceiveLabel] != "" || !slices.Contains(n.Kinds, websocket.Kind) {
			continue
		}
		without[n.ID] = true
		if !warned[n.ID] {
			env.Log.Warn("another node has no Receive callback: feeds without a sink that it holds go to its standard output",
				"peer", n.ID, "hint", `give those specs "sink": {"type": "receive"}`)
		}
	}
	return without
}
