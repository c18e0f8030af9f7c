package cluster

// UseUpLeaseIDs leaves the current term one lease id.
func (k *Locker) UseUpLeaseIDs() { k.current.reserved.Store(maxLeases - 1) }
