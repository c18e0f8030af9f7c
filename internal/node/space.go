package node

import (
	"context"
	"time"
)

// spaceEvery is how often a node asks how full etcd is. It fills up over minutes at the fastest.
const spaceEvery = 15 * time.Second

// pollSpace keeps in the metrics how full etcd is, until ctx ends. A full one takes no claims, and all stands still.
func (n *Node) pollSpace(ctx context.Context) error {
	ask := time.NewTicker(spaceEvery)
	defer ask.Stop()
	for {
		// What fails is counted, as every request to etcd is, and the last answer stands.
		if space, err := n.etcd.Space(ctx); err == nil {
			n.metrics.Space(space.Used, space.File, space.Quota)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ask.C:
		}
	}
}
