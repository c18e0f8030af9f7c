package sink

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// A gap never starts in the future, even if the previous holder's clock is ahead. It would end before it starts.
func TestGapOfAnotherClock(t *testing.T) {
	gap := GapBefore(cluster.Claim{Change: cluster.ChangeHandOff, Complete: time.Now().Add(3 * time.Second)})
	if gap.From.IsZero() || gap.From.After(time.Now()) {
		t.Errorf("it begins at %s", gap.From)
	}
}
