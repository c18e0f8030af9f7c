package server

import (
	"log/slog"
	"os"
	"slices"
	"sync"
)

// fresh is a value made of some files, made anew when they change. If that fails, it is logged once and the old value
// stays: files are rarely replaced all at the same moment.
type fresh[T any] struct {
	files []string
	make  func() (T, error)
	log   *slog.Logger

	mu    sync.Mutex // protects the rest
	seen  []os.FileInfo
	value T
}

// open makes it for the first time, when an error is the caller's.
func (f *fresh[T]) open() (err error) {
	f.seen = f.look()
	f.value, err = f.make()
	return err
}

// get may be called concurrently.
func (f *fresh[T]) get() T {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := f.look()
	if slices.EqualFunc(now, f.seen, same) {
		return f.value
	}
	f.seen = now
	value, err := f.make()
	if err != nil {
		f.log.Error("read files of the HTTP port again; what was in them before counts on", "err", err)
		return f.value
	}
	f.log.Info("files of the HTTP port have changed", "files", f.files)
	f.value = value
	return value
}

// look returns what the system says of the files, nil for those that are not there.
func (f *fresh[T]) look() []os.FileInfo {
	seen := make([]os.FileInfo, len(f.files))
	for i, path := range f.files {
		if info, err := os.Stat(path); err == nil {
			seen[i] = info
		}
	}
	return seen
}

func same(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}
