package control

import (
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/crashloop"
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
