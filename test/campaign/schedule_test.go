//go:build linux && e2e

package campaign

import (
	"fmt"
	"testing"
)

// The same seed gives the same rounds, every fault occurs once per deck, and no round exceeds the limits.
func TestDeck(t *testing.T) {
	for seed := range uint64(20) {
		a, b := newDeck(seed, allFaults()), newDeck(seed, allFaults())
		for range 3 {
			counts := map[string]int{}
			for more := true; more; more = len(a.remaining) > 0 {
				round := a.nextRound()
				if again := fmt.Sprint(b.nextRound()); again != fmt.Sprint(round) {
					t.Fatalf("seed %d deals %v and %v", seed, round, again)
				}
				nodes, etcd, starts, rests := map[int]bool{}, 0, false, false
				for _, f := range round {
					counts[f.name]++
					if f.alone && len(round) > 1 {
						t.Fatalf("seed %d deals %v, but %q needs a round for itself", seed, round, f.name)
					}
					starts, rests = starts || f.startsNodes, rests || f.dropsClaims
					switch f.target {
					case hitsNode:
						nodes[f.node] = true
					case hitsEtcd:
						etcd++
					}
				}
				if etcd > 1 || len(nodes) > maxNodesHit || nodes[0] || starts && rests {
					t.Fatalf("seed %d deals %v", seed, round)
				}
			}
			for _, f := range allFaults() {
				if counts[f.name] != 1 {
					t.Errorf("seed %d deals %q %d times in one deck", seed, f.name, counts[f.name])
				}
			}
		}
	}
}
