// Package pool shares expensive values by reference counting, such as the connection to a server or an open file.
package pool

import "sync"

// Pool keeps one value for all users of a key: the first user creates it and the last destroys it. The zero Pool is
// empty. It is safe for concurrent use.
type Pool[K, V comparable] struct {
	mu   sync.Mutex
	used map[K]*Share[K, V]
}

// Share is a pooled value with its reference count.
type Share[K, V comparable] struct {
	Value V

	key   K
	users int
}

// Open adds a reference to the value for key, and calls create if there is none. Match each Open with a Close.
func (p *Pool[K, V]) Open(key K, create func() V) *Share[K, V] {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.used[key]
	if s == nil {
		if p.used == nil {
			p.used = map[K]*Share[K, V]{}
		}
		s = &Share[K, V]{Value: create(), key: key}
		p.used[key] = s
	}
	s.users++
	return s
}

// Close drops a reference, and reports whether it was the last. In that case it calls destroy under the pool's lock, so
// that no Open of the key overlaps with it.
func (p *Pool[K, V]) Close(s *Share[K, V], destroy func(V)) (last bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s.users--
	if s.users > 0 {
		return false
	}
	if p.used[s.key] == s {
		delete(p.used, s.key)
	}
	destroy(s.Value)
	return true
}

// Len returns the number of keys in use.
func (p *Pool[K, V]) Len() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.used)
}

// Retire makes the next Open of key create a new value, if value is the current one. Current users keep the old value.
func (p *Pool[K, V]) Retire(key K, value V) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := p.used[key]; s != nil && s.Value == value {
		delete(p.used, key)
	}
}
