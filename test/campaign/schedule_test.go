//go:build linux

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

// A fault without effect is played again, until it has an effect or has had none maxPlays times in a row.
func TestIneffectiveFaultsArePlayedAgain(t *testing.T) {
	const name = "etcd leader starved in a partition"
	for misses := range maxPlays + 1 {
		d := newDeck(shortSeed, allFaults())
		plays := map[string]int{}
		var err error
		for more := true; more && err == nil; more = len(d.remaining) > 0 {
			round := d.nextRound()
			var ineffective []string
			for _, f := range round {
				if plays[f.name]++; f.name == name && plays[name] <= misses {
					ineffective = append(ineffective, name)
				}
			}
			err = d.returnIneffective(round, ineffective)
		}
		if want := min(misses+1, maxPlays); plays[name] != want || (err != nil) != (misses == maxPlays) {
			t.Errorf("after %d plays without effect: got %d plays and error %v, want %d plays, and an error only after %d", misses, plays[name], err, want, maxPlays)
		}
		for other, n := range plays {
			if other != name && n != 1 {
				t.Errorf("%q was played %d times, want once", other, n)
			}
		}
	}
}
