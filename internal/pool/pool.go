// Package pool shares what is expensive to have: connections to one server, a file that several write to.
package pool

import "sync"

// Pool keeps one value for all users of a key: the first makes it and the last ends it. The zero Pool is empty. It may
// be used concurrently.
type Pool[K, V comparable] struct {
	mu   sync.Mutex
	used map[K]*Share[K, V]
}

// Share is a value with those who use it.
type Share[K, V comparable] struct {
	Value V

	key   K
	users int
}

// Open returns the share of a key, whose value begin makes if nobody uses it. Each call is to be followed by a Close.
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

// Close gives up one use, and tells whether it was the last. Then it has called end, while nobody could open the key.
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

// Len is how many keys somebody uses.
func (p *Pool[K, V]) Len() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.used)
}

// Retire has whoever opens the key next make a new value; those who have this one keep it.
func (p *Pool[K, V]) Retire(key K, value V) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := p.used[key]; s != nil && s.Value == value {
		delete(p.used, key)
	}
}
