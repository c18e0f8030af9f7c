//go:build linux

package campaign

import (
	"testing"

	"github.com/drm-cluster/drm/cluster"
)

func TestALateClaimOfARemovedResourceIsNoFailover(t *testing.T) {
	lease := cluster.TermID(1).Lease(0)
	for removedAt, want := range map[int64]int{15: 0, 25: 1} {
		record := truth{
			claims: map[string][]change{"r": {{rev: 2, node: "n1", lease: lease}, {rev: 20, node: "n2"}}},
			specs:  map[string][]change{"r": {{rev: 1, version: 1}, {rev: 12, version: 2}, {rev: removedAt}}},
		}
		if got := record.describeEnd(change{name: "n1", lease: lease}, 10).failedOver; got != want {
			t.Errorf("removed at revision %d and claimed at 20: %d failovers, want %d", removedAt, got, want)
		}
	}
}
