package schedule

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/lease"
)

// recordWatch reports changes of records to the jobs of a process. It watches the longest prefix that their paths
// share: a process with one job then receives no other records, and a role for schedules/billing- covers the jobs with
// such names. If etcd denies that prefix, each record gets a watch of its own.
type recordWatch struct {
	store control.Backend

	joining   sync.Mutex     // keeps a job from subscribing while the last one to leave waits for following
	following sync.WaitGroup // the goroutines of the watches

	mu          sync.Mutex
	subscribers map[string][]*subscriber // by path
	follows     map[string]func()        // stops the watch of each prefix
	separate    bool                     // etcd has denied a shared prefix
}

// subscriber is one job's interest in its record.
type subscriber struct {
	changed chan int64 // has the revision of the latest change, until that is received
	rev     int64      // the last revision sent
}

func newRecordWatch(store control.Backend) *recordWatch {
	return &recordWatch{store: store, subscribers: map[string][]*subscriber{}, follows: map[string]func(){}}
}

// subscribe reports the changes of a schedule's record from now on in changed, until stop is called. It may report an
// earlier change too.
func (w *recordWatch) subscribe(name string) (changed <-chan int64, stop func()) {
	path, s := control.SchedulePath(name), &subscriber{changed: make(chan int64, 1)}
	w.joining.Lock()
	defer w.joining.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.subscribers[path] = append(w.subscribers[path], s)
	w.coverPath(path)
	return s.changed, func() {
		w.joining.Lock()
		defer w.joining.Unlock()
		if last := w.removeSubscriber(path, s); last {
			w.following.Wait()
		}
	}
}

// removeSubscriber removes s, and stops a watch that no subscriber needs any more. It reports whether s was the last.
func (w *recordWatch) removeSubscriber(path string, s *subscriber) (last bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.subscribers[path] = slices.DeleteFunc(w.subscribers[path], func(other *subscriber) bool { return other == s }); len(w.subscribers[path]) > 0 {
		return false
	}
	delete(w.subscribers, path)
	if w.separate {
		w.stopFollowing(path)
	} else if len(w.subscribers) == 0 {
		for prefix := range w.follows {
			w.stopFollowing(prefix)
		}
	}
	return len(w.subscribers) == 0
}

// coverPath makes sure that a watch covers path. The listing of a new watch shows what has changed since the one that
// it replaces. The caller must hold w.mu.
func (w *recordWatch) coverPath(path string) {
	prefix := path
	if !w.separate {
		for shared := range w.follows { // there is at most one
			for prefix = shared; !strings.HasPrefix(path, prefix); {
				prefix = prefix[:len(prefix)-1]
			}
			if prefix != shared {
				w.stopFollowing(shared)
			}
		}
	}
	if w.follows[prefix] == nil {
		ctx, cancel := context.WithCancel(context.Background())
		w.follows[prefix] = cancel
		w.following.Go(func() { w.followPrefix(ctx, prefix) })
	}
}

// stopFollowing cancels the watch of prefix. The caller must hold w.mu.
func (w *recordWatch) stopFollowing(prefix string) {
	w.follows[prefix]()
	delete(w.follows, prefix)
}

// followPrefix watches the records below prefix until ctx ends. It reports no error, because reads of the records do.
func (w *recordWatch) followPrefix(ctx context.Context, prefix string) {
	batches := make(chan cluster.Batch)
	go func() {
		defer close(batches)
		for ctx.Err() == nil {
			err := w.store.FollowRange(ctx, lease.Range{Below: prefix, KeysOnly: true, Few: true}, batches)
			if errors.Is(err, fs.ErrPermission) {
				w.separateWatches(ctx)
			}
			_ = times.Sleep(ctx, maxRetryPause) // the loop checks ctx
		}
	}()
	for b := range batches {
		w.notifySubscribers(b.Records)
	}
}

// separateWatches replaces the shared watch, whose context is ctx, with one for each record.
func (w *recordWatch) separateWatches(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.separate || ctx.Err() != nil {
		return
	}
	w.separate = true
	for shared := range w.follows {
		if w.subscribers[shared] == nil {
			w.stopFollowing(shared)
		}
	}
	for path := range w.subscribers {
		w.coverPath(path)
	}
}

// notifySubscribers sends the revision of each record to the subscribers that have not had it. It doesn't block.
func (w *recordWatch) notifySubscribers(records []cluster.Record) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range records {
		for _, s := range w.subscribers[r.Path] {
			if s.rev == r.Rev {
				continue
			}
			select {
			case <-s.changed:
			default:
			}
			s.rev = r.Rev
			s.changed <- r.Rev
		}
	}
}
