package httpclient

import (
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// Posters with equal settings share connections; those with others do not.
func TestPools(t *testing.T) {
	clients := NewClients(&egress.Guard{}, nil)
	to := decodeTarget(t, "http://x.example", "")
	other := *to
	other.TLS.ServerName = "y.example"
	pool := func(to *Target, n egress.Network) *pool { return clients.Open(to, n, 1, newCache(t.Context(), t)).pool }
	same := pool(to, egress.Network{Ports: []int{80}}) == pool(decodeTarget(t, "http://y.example", ""), egress.Network{Ports: []int{80}})
	differ := pool(to, egress.Network{}) != pool(&other, egress.Network{}) &&
		pool(to, egress.Network{ProxyPassword: specs.Literal("a")}) != pool(to, egress.Network{ProxyPassword: specs.Literal("b")})
	if !same || !differ {
		t.Errorf("same %v, differ %v", same, differ)
	}
}
