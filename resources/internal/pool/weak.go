package pool

import (
	"runtime"
	"sync"
	"weak"
)

// Weak shares immutable values by key for as long as anything refers to them. The zero value is empty, and safe for
// concurrent use.
type Weak[K comparable, V any] struct {
	mu      sync.Mutex
	entries map[K]weak.Pointer[V]
}

// Get returns the value for key, and calls build if there is none. build must not use w, and key must not refer to the
// value.
func (w *Weak[K, V]) Get(key K, build func() (*V, error)) (*V, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if value := w.entries[key].Value(); value != nil {
		return value, nil
	}
	value, err := build()
	if err != nil {
		return nil, err
	}
	if w.entries == nil {
		w.entries = map[K]weak.Pointer[V]{}
	}
	w.entries[key] = weak.Make(value)
	runtime.AddCleanup(value, w.evict, key)
	return value, nil
}

// evict deletes the entry for key after its value was garbage collected, unless a new one has replaced it.
func (w *Weak[K, V]) evict(key K) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.entries[key].Value() == nil {
		delete(w.entries, key)
	}
}
