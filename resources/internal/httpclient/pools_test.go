package httpclient

import (
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// Clients with equal settings share connections; those with others do not.
func TestPools(t *testing.T) {
	pools := NewPools(&egress.Guard{}, nil)
	to := decodeTarget(t, "http://x.example", "")
	other := *to
	other.TLS.ServerName = "y.example"
	pool := func(to *Target, n egress.Network) *pool { return pools.Open(to, n, 1, newCache(t.Context(), t)).pool }
	same := pool(to, egress.Network{Ports: []int{80}}) == pool(decodeTarget(t, "http://y.example", ""), egress.Network{Ports: []int{80}})
	differ := pool(to, egress.Network{}) != pool(&other, egress.Network{}) &&
		pool(to, egress.Network{ProxyPassword: specs.Literal("a")}) != pool(to, egress.Network{ProxyPassword: specs.Literal("b")})
	if !same || !differ {
		t.Errorf("same %v, differ %v", same, differ)
	}
}
