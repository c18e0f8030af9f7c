package redisconn

import (
	"context"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// idleWatcherTTL is how long a watcher without connections keeps what it has learned. It must outlast a backoff.
const idleWatcherTTL = time.Hour

// registry holds a Dialer's watchers of one type. The zero value is empty.
type registry[W any] struct {
	mu       sync.Mutex
	watchers map[watcherKey]W
}

type watcherKey struct {
	connKey     ConnKey
	dialTimeout cluster.Duration
}

// ensureWatcher returns the watcher of t. If there is none, it calls create, which must set the run function of l.
func (r *registry[W]) ensureWatcher(t *Target, create func(l *lifetime) W) W {
	key := watcherKey{t.ConnKey(), t.DialTimeout}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.watchers == nil {
		r.watchers = map[watcherKey]W{}
	}
	if _, found := r.watchers[key]; !found {
		// A removed watcher may still get users, and so expire again. By then, key may belong to its successor.
		r.watchers[key] = create(&lifetime{expiry: time.AfterFunc(idleWatcherTTL, sync.OnceFunc(func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(r.watchers, key)
		}))})
	}
	return r.watchers[key]
}

// lifetime runs a watcher's goroutine while the watcher has users.
type lifetime struct {
	run    func(context.Context)
	expiry *time.Timer // removes the watcher from its registry

	usersMu sync.Mutex // never locked by run
	users   int
	stop    context.CancelFunc
	running sync.WaitGroup
}

// retain adds a user. release may be called repeatedly; for the last user, it waits until run has returned.
func (l *lifetime) retain() (release func()) {
	l.usersMu.Lock()
	defer l.usersMu.Unlock()
	if l.users++; l.users == 1 {
		ctx, stop := context.WithCancel(context.Background())
		l.stop = stop
		l.expiry.Stop()
		l.running.Go(func() { l.run(ctx) })
	}
	return sync.OnceFunc(func() {
		l.usersMu.Lock()
		defer l.usersMu.Unlock()
		if l.users--; l.users == 0 {
			l.stop()
			l.running.Wait()
			l.expiry.Reset(idleWatcherTTL)
		}
	})
}
