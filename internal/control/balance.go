package control

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/crashloop"
	"github.com/drm-cluster/drm/internal/base/stall"
)

// ApplyCrashLoops corrects b, which a snapshot computes without knowing of crashes. It removes the moves to nodes in a
// crash loop, and adds the reason to b.Waits.
func ApplyCrashLoops(b *cluster.Balance, crashes *crashloop.Counter, now time.Time) {
	var reasons []string
	if b.Waits != "" {
		reasons = append(reasons, b.Waits)
	}
	shares, waiting := map[string]*cluster.Share{}, map[string]bool{}
	for i, share := range b.Shares {
		shares[share.Node] = &b.Shares[i]
		if err := crashes.ExplainWait(share.Node, now); err != nil {
			reasons, waiting[share.Node] = append(reasons, err.Error()), true
		}
	}
	b.Waits = strings.Join(reasons, "; ")
	b.Moves = slices.DeleteFunc(b.Moves, func(m cluster.Move) bool {
		if waiting[m.To] {
			shares[m.From].After += m.Weight
			shares[m.To].After -= m.Weight
		}
		return waiting[m.To]
	})
}

// MarkRefusedMoves replaces the Why of each move that its resource refuses with the reason from its status. The moves
// remain in the plan, because the node keeps asking, and moves other resources in their place if it can.
func (c *Client) MarkRefusedMoves(ctx context.Context, moves []cluster.Move) error {
	keys := make([]cluster.Key, len(moves))
	for i, m := range moves {
		keys[i] = m.Key
	}
	statuses, err := c.Statuses(ctx, keys)
	for i, m := range moves {
		if s := statuses[m.Key]; s != nil && s.Node == m.From {
			if _, reason, found := strings.Cut(s.Error, stall.StayPrefix); found {
				reason, _, _ = strings.Cut(reason, "; ") // other problems may follow
				moves[i].Why = "refused: " + reason
			}
		}
	}
	return err
}
