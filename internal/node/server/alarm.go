package server

import (
	"context"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// alarmScan finds the resources whose reports change during an alarm. The history has no such changes, because holders
// can't write them to etcd.
type alarmScan struct {
	name   string // of the alarm that the stream has last reported
	nextAt time.Time
	seen   map[cluster.Key]ownCondition
}

// ownCondition is the part of a resource's report that may change without a write.
type ownCondition struct{ state, err string }

// findUnrecordedChanges returns, during an alarm, the resources whose state or error has changed in this node's view.
// The first call returns all resources, because the client's board may be older than the alarm, or another node's.
func (s *changeStream) findUnrecordedChanges(ctx context.Context) (changed []cluster.Key, err error) {
	scan, began := &s.alarm, time.Now()
	if scan.name == "" || began.Before(scan.nextAt) {
		return nil, nil
	}
	if scan.seen == nil {
		scan.seen = map[cluster.Key]ownCondition{}
	}
	err = s.visitResources(ctx, func(info cluster.ResourceInfo) {
		if now := (ownCondition{info.State, info.Error}); scan.seen[info.Key] != now {
			scan.seen[info.Key], changed = now, append(changed, info.Key)
		}
	})
	// The pause is a multiple of the scan, so that a stream takes little of the loop's time in a large cluster.
	scan.nextAt = time.Now().Add(20 * time.Since(began))
	return changed, err
}
