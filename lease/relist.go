package lease

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// relisting is a listing that runs in the background of a watch, to repair lost events. It must not undo what the watch
// has delivered since. Each page is therefore held until the watch has reached its revision, so that a difference is a
// lost event and not a late one, and keys that the watch has delivered at a later revision are omitted.
type relisting struct {
	running sync.WaitGroup
	pages   chan cluster.Batch // closed at the end
	err     error              // the listing's error; valid once pages is closed
	held    *cluster.Batch     // a page that arrived before the watch reached its revision
	changed map[string]int64   // revision by path of the changes that the watch has delivered meanwhile
}

const (
	// slowProbe is the duration of a probe that shows etcd or this node to be too busy for a background listing.
	slowProbe = 500 * time.Millisecond
	// maxRelistDelay is by how many intervals a background listing may be postponed.
	maxRelistDelay = 5
)

// scheduleRelist sets the time of the next background listing, with 10% jitter.
func (f *follower) scheduleRelist() {
	every := f.keys.relistInterval
	f.relistAt = time.Now().Add(every - every/10 + rand.N(every/5+1))
}

// findRelistDelay returns how long a background listing that is due must wait: until no probe has been slow for a
// tenth of the interval. Nodes that started together would otherwise list together, and on top of their starts.
func (f *follower) findRelistDelay() time.Duration {
	every := f.keys.relistInterval
	if time.Since(f.slowAt) >= every/10 || time.Since(f.relistAt)/maxRelistDelay >= every {
		return 0
	}
	return every/10 + rand.N(every/5+1)
}

// startListing starts a background listing of the watched range.
func (w *watchSession) startListing(ctx context.Context) {
	w.s.cfg.Notice("reconcile")
	l := &relisting{pages: make(chan cluster.Batch), changed: map[string]int64{}}
	l.running.Go(func() {
		defer close(l.pages)
		l.err = w.s.listKeys(ctx, w.keys, func(b cluster.Batch) error {
			select {
			case l.pages <- b:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	})
	w.listing = l
}

// pageChannel returns the channel of the next page, or nil if there is no listing or a page is still held.
func (l *relisting) pageChannel() <-chan cluster.Batch {
	if l == nil || l.held != nil {
		return nil
	}
	return l.pages
}

// recordChanges records the changes that the watch has delivered. l may be nil.
func (l *relisting) recordChanges(records []cluster.Record) {
	if l == nil {
		return
	}
	for _, r := range records {
		l.changed[r.Path] = r.Rev
	}
}

// wait waits for the listing's goroutine. l may be nil.
func (l *relisting) wait() {
	if l != nil {
		l.running.Wait()
	}
}

// endListing cleans up after a background listing and schedules the next. It logs the listing's error, and returns an
// error only after a restore.
func (w *watchSession) endListing() error {
	w.listing.wait()
	err := w.listing.err
	w.listing = nil
	w.scheduleRelist()
	if errors.Is(err, cluster.ErrRestored) {
		return fmt.Errorf("follow: %w", err)
	}
	if err != nil {
		w.s.cfg.Log.Warn("background listing of etcd failed; the watch continues", "err", err)
	}
	return nil
}

// deliverHeldPage delivers the held page of the background listing, once the watch has reached its revision.
func (w *watchSession) deliverHeldPage(ctx context.Context) error {
	if w.listing == nil || w.listing.held == nil || w.rev < w.listing.held.Rev {
		return nil
	}
	b := *w.listing.held
	w.listing.held = nil
	b.Records = slices.DeleteFunc(b.Records, func(r cluster.Record) bool { return w.listing.changed[r.Path] > b.Rev })
	return w.send(ctx, b)
}
