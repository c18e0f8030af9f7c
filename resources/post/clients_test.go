package post

import (
	"testing"

	"github.com/drm-cluster/drm/resources"
)

// Posters with equal settings share connections; those with others do not.
func TestPools(t *testing.T) {
	clients := NewClients(nil)
	to := decodeTarget(t, "http://x.example", "")
	other := *to
	other.TLS.ServerName = "y.example"
	pool := func(to *Target, n resources.Network) *pool { return clients.Open(to, n, 1).pool }
	same := pool(to, resources.Network{Ports: []int{80}}) == pool(decodeTarget(t, "http://y.example", ""), resources.Network{Ports: []int{80}})
	differ := pool(to, resources.Network{}) != pool(&other, resources.Network{}) &&
		pool(to, resources.Network{ProxyPassword: resources.Literal("a")}) != pool(to, resources.Network{ProxyPassword: resources.Literal("b")})
	if !same || !differ {
		t.Errorf("same %v, differ %v", same, differ)
	}
}
