package cluster

// UseUpLeaseIDs leaves the current term one lease id.
func (k *Locker) UseUpLeaseIDs() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.current.reserved.Store(maxLeases - 1)
}
