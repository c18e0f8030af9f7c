package lease

import (
	"cmp"
	"slices"
	"sync"

	"google.golang.org/grpc/resolver"
)

// maxUsedAddresses is how many addresses a channel remembers. A name has one for each member and address family.
const maxUsedAddresses = 16

// addressRotation is the resolver of a channel's connections. gRPC takes the first address of a name that accepts a
// socket, even if that member is frozen or has no leader. So the addresses that the channel has used go last, and the
// most recent one at the end.
type addressRotation struct {
	store *Store

	mu   sync.Mutex
	used []string // the oldest first
}

// recordUse records that address has accepted a socket.
func (r *addressRotation) recordUse(address string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used = append(slices.DeleteFunc(r.used, func(used string) bool { return used == address }), address)
	r.used = r.used[max(0, len(r.used)-maxUsedAddresses):]
}

// sortAddresses returns state with its addresses in the order in which to try them.
func (r *addressRotation) sortAddresses(state resolver.State) resolver.State {
	r.mu.Lock()
	defer r.mu.Unlock()
	compare := func(a, b resolver.Address) int {
		return cmp.Compare(slices.Index(r.used, a.Addr), slices.Index(r.used, b.Addr))
	}
	state.Addresses = slices.SortedStableFunc(slices.Values(state.Addresses), compare)
	state.Endpoints = nil // gRPC derives them from the addresses
	return state
}

// Scheme implements resolver.Builder. gRPC leaves only the names of this scheme to a proxy.
func (r *addressRotation) Scheme() string { return "dns" }

// Build implements resolver.Builder.
func (r *addressRotation) Build(target resolver.Target, conn resolver.ClientConn, options resolver.BuildOptions) (resolver.Resolver, error) {
	return r.store.dns.Build(target, rotatedConn{conn, r}, options)
}

// rotatedConn passes sorted addresses to a connection.
type rotatedConn struct {
	resolver.ClientConn
	rotation *addressRotation
}

func (c rotatedConn) UpdateState(state resolver.State) error {
	return c.ClientConn.UpdateState(c.rotation.sortAddresses(state))
}
