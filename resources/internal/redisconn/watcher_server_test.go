//go:build e2e

package redisconn

import (
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

func TestStandaloneServerHasNoMembers(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	w := NewDialer(&egress.Guard{AllowLoopback: true}).clusterWatcherOf(&Target{URL: s.URL(), DialTimeout: cluster.Duration(long.Timeout())})
	w.addMember(s.Addr)
	if _, err := w.loadMasters(t.Context(), false); err != nil || len(w.members) > 0 {
		t.Errorf("the members are %v (%v), want none", w.members, err)
	}
}
