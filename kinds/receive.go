package kinds

import (
	"context"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/parts"
	"github.com/drm-cluster/drm/resources/websocket"
)

// offerReceive labels the node as one that has a Receive callback, and has it warn of each node that runs the built-in
// kinds without one: that node writes its share of the feeds without a sink to its own standard output.
func offerReceive(p *parts.Parts) {
	p.Labels = map[string]string{cluster.ReceiveLabel: "true"}
	joined := make(chan struct{}, 1)
	p.Watch = append(p.Watch, func(e cluster.Event) {
		if e.Type == cluster.NodeJoined || e.Type == cluster.TermStarted {
			select {
			case joined <- struct{}{}:
			default:
			}
		}
	})
	p.Beside = append(p.Beside, func(ctx context.Context) error {
		warned := map[string]bool{}
		for {
			select {
			case <-joined:
				warned = warnOfNodesWithoutReceive(ctx, p, warned)
			case <-ctx.Done():
				return nil
			}
		}
	})
}

// warnOfNodesWithoutReceive logs each such node that is not in warned, and returns all of them.
func warnOfNodesWithoutReceive(ctx context.Context, p *parts.Parts, warned map[string]bool) map[string]bool {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	info, err := p.Cluster(ctx)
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
			p.Log.Warn("another node has no Receive callback: feeds without a sink that it holds go to its standard output",
				"peer", n.ID, "hint", `give those specs "sink": {"type": "receive"}`)
		}
	}
	return without
}
