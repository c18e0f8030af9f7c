package eventlog

import (
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/drm-cluster/drm/cluster"
)

// This file has the names that the publishers of events share with trim, which deletes what they store.

// TrimKey identifies the resource that deletes old events.
var TrimKey = cluster.Key{Kind: "trim", ID: "topics"}

// Grace is how long the keys of a removed resource are kept, unless the spec of trim says otherwise.
const Grace = 10 * time.Minute

// TakenRoot is the prefix of the keys that reserve ids. Each value is the name of the topic that has the id.
const TakenRoot = "taken/"

// BucketDuration is the period whose events share leases.
const BucketDuration = time.Hour

// FindBucket returns the number of the bucket that contains t.
func FindBucket(t time.Time) int64 { return t.UnixNano() / int64(BucketDuration) }

// NewLeaseID returns the ID of an event lease: 31 bits for the cluster's key prefix, 16 for the bucket and 16 for n.
func NewLeaseID(prefix string, bucket int64, n uint64) cluster.LeaseID {
	return cluster.LeaseID(xxhash.Sum64String(prefix)>>33<<32 | uint64(bucket)&0xffff<<16 | n)
}

// IsEventLease reports whether NewLeaseID can return id for prefix.
func IsEventLease(prefix string, id cluster.LeaseID) bool {
	return id>>32 == NewLeaseID(prefix, 0, 0)>>32
}

// CountBucketsSince returns how many buckets that of an event lease is before now. It is negative for a later bucket.
func CountBucketsSince(id cluster.LeaseID, now time.Time) int {
	return int(int16(FindBucket(now) - int64(id>>16)))
}
