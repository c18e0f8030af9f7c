package certs

import (
	"os"
	"slices"
	"sync"
	"sync/atomic"
)

// Reloader caches a value that is loaded from credential files, such as a TLS configuration. A reload that fails keeps
// the last good value, because a certificate and its key are rarely replaced at the same instant. It is safe for
// concurrent use.
type Reloader[T any] struct {
	load  func() (T, error)
	files []string
	value atomic.Pointer[T]

	mu    sync.Mutex    // serializes calls of load and guards stats
	stats []os.FileInfo // of files, taken before the last call of load
}

// NewReloader calls load for the first value and returns its error, if any. ReloadIfChanged checks files for changes.
func NewReloader[T any](load func() (T, error), files ...string) (*Reloader[T], error) {
	r := &Reloader[T]{load: load, files: files}
	if err := r.Reload(); err != nil {
		return nil, err
	}
	return r, nil
}

// Value returns the last value that was loaded successfully. It does not access the files.
func (r *Reloader[T]) Value() T { return *r.value.Load() }

// Files returns the paths that ReloadIfChanged checks.
func (r *Reloader[T]) Files() []string { return r.files }

// Reload loads the value again, whether or not the files have changed.
func (r *Reloader[T]) Reload() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reloadLocked(statFiles(r.files))
}

// ReloadIfChanged loads the value again if a file has been written, replaced, created or removed since the last
// attempt, and reports whether that was so. It therefore returns an error only once for each bad version of the files.
func (r *Reloader[T]) ReloadIfChanged() (changed bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	stats := statFiles(r.files)
	if slices.EqualFunc(stats, r.stats, isUnchanged) {
		return false, nil
	}
	return true, r.reloadLocked(stats)
}

// reloadLocked records stats and calls load. The stats predate the load, so a write during the load counts as a change.
func (r *Reloader[T]) reloadLocked(stats []os.FileInfo) error {
	r.stats = stats
	value, err := r.load()
	if err == nil {
		r.value.Store(&value)
	}
	return err
}

// statFiles returns the metadata of each path, or nil for a path that can't be accessed.
func statFiles(paths []string) []os.FileInfo {
	stats := make([]os.FileInfo, len(paths))
	for i, path := range paths {
		if info, err := os.Stat(path); err == nil {
			stats[i] = info
		}
	}
	return stats
}

// isUnchanged reports whether a and b, which may be nil, describe the same version of a file.
func isUnchanged(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}
