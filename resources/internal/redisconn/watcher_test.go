package redisconn

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/resources/internal/egress"
)

// ConfirmMaster waits for a slow sentinel, which may lead a failover, but not for one that has failed.
func TestConfirmationAwaitsASlowSentinel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target := &Target{URL: "redis://"}
		target.Sentinel.Addrs = []string{"a", "b", "c"}
		w := NewDialer(&egress.Guard{}).sentinelWatcherOf(target)
		w.run = func(context.Context) {} // the test supplies the answers
		lagging, leader, failed := w.views[0], w.views[1], w.views[2]
		old := sentinelAnswer{master: "old", hasEpoch: true}
		w.recordAnswer(leader, time.Now().Add(-2*slowSentinelTimeout), old, nil)
		w.recordAnswer(failed, time.Now().Add(-time.Second), sentinelAnswer{}, errors.New("refused"))
		ctx, end := context.WithCancelCause(t.Context())
		w.tenures["old"] = &masterTenure{watcher: w, ctx: ctx, end: end}
		conn, result := &Conn{tenure: w.tenures["old"]}, make(chan error, 1)
		go func() { result <- conn.ConfirmMaster(t.Context()) }()
		synctest.Wait()
		askedAt := time.Now()
		w.recordAnswer(lagging, askedAt, old, nil)
		time.Sleep(4 * slowSentinelTimeout)
		w.recordAnswer(leader, askedAt, sentinelAnswer{master: "new", epoch: 1, hasEpoch: true}, nil)
		if err := <-result; err == nil {
			t.Error("the old master was confirmed before the leader had answered, want an error")
		}
	})
}

func TestExpiredWatcherLeavesItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r registry[*lifetime]
		find := func() *lifetime {
			return r.ensureWatcher(&Target{URL: "redis://a"}, func(l *lifetime) *lifetime {
				l.run = func(context.Context) {}
				return l
			})
		}
		orphan := find()
		time.Sleep(idleWatcherTTL + time.Second)
		orphan.retain()()
		successor := find()
		defer successor.retain()()
		time.Sleep(idleWatcherTTL + time.Second)
		if find() != successor {
			t.Error("a watcher with a user was removed, want it to stay")
		}
	})
}
