package sink

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/drm-cluster/drm/resources/internal/fence"
)

// A file sink accepts a batch of a feed with a position only after fsync, or a power failure could lose lines that the
// position has passed. The sync runs outside the file's lock, so feeds without a position don't wait for it, and one
// serves all batches that were written before it began.

// syncSlots limits the syncs of the process. Each blocks a thread, and 10,000 files on a slow disk would need more
// threads than the runtime allows.
var syncSlots = make(chan struct{}, 64)

// SyncWhile makes a file sink sync its batches while hasPosition is true. Call it before the first batch.
func (s Sink) SyncWhile(hasPosition *atomic.Bool) {
	if t, ok := s.target.(*fileTarget); ok {
		t.hasPosition = hasPosition
	}
}

// syncedFile is an open file that can be synced while it is written. It is safe for concurrent use.
type syncedFile struct {
	*os.File
	dir, path string // as in logFile

	hasSyncedName bool // used only by runSyncs

	mu        sync.Mutex
	next      *syncRound // requested, and not yet begun
	isRunning bool       // runSyncs is
	isClosed  bool
	err       error // of the first failed sync; the kernel reports only once that it has discarded data
}

// syncRound is one sync of a file.
type syncRound struct {
	done chan struct{}
	err  error // valid once done is closed
}

// await returns the result of the round, or the cause of ctx.
func (r *syncRound) await(ctx context.Context) error {
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return fence.Cause(ctx)
	}
}

// requestSync returns a round that covers everything written so far. It must precede close.
func (f *syncedFile) requestSync() *syncRound {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.next == nil {
		f.next = &syncRound{done: make(chan struct{})}
	}
	if !f.isRunning {
		f.isRunning = true
		go f.runSyncs()
	}
	return f.next
}

// runSyncs runs rounds until none is requested.
func (f *syncedFile) runSyncs() {
	for more := true; more; {
		syncSlots <- struct{}{}
		f.mu.Lock()
		round := f.next
		f.next, round.err = nil, f.err
		f.mu.Unlock()
		if round.err == nil {
			round.err = f.Sync()
		}
		if !f.hasSyncedName {
			f.syncName()
			f.hasSyncedName = true
		}
		<-syncSlots
		f.mu.Lock()
		more = f.next != nil
		if f.err, f.isRunning = round.err, more; f.isClosed && !more {
			_ = f.Close()
		}
		f.mu.Unlock()
		close(round.done)
	}
}

// syncName syncs the directories that lead to the file, which may be new. It ignores errors, because some file systems
// can't sync a directory.
func (f *syncedFile) syncName() {
	for path := f.path; path != "."; {
		path = filepath.Dir(path)
		if dir, err := os.OpenInRoot(f.dir, path); err == nil {
			_ = dir.Sync()
			_ = dir.Close()
		}
	}
}

// hasFailed reports whether a sync has failed, so that the file must be opened again.
func (f *syncedFile) hasFailed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err != nil
}

// close closes the file after the requested syncs, without waiting for them.
func (f *syncedFile) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isClosed = true; !f.isRunning {
		_ = f.Close()
	}
}
