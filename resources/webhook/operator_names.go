package webhook

import (
	"fmt"

	"github.com/drm-cluster/drm/internal/eventlog"
)

// nameSearch finds the events of any number of names in one pass over the events. A name is an id, a topic/id or a ref.
type nameSearch[T any] struct {
	ref     func(T) string
	matches map[string][]T // has a key for each name
}

// newNameSearch returns a search for names among events whose refs the function ref returns.
func newNameSearch[T any](names []string, ref func(T) string) nameSearch[T] {
	s := nameSearch[T]{ref, make(map[string][]T, len(names))}
	for _, name := range names {
		s.matches[name] = nil
	}
	return s
}

// offer retains those of all that have one of the names.
func (s nameSearch[T]) offer(all ...T) {
	for _, e := range all {
		names := append(make([]string, 0, 3), s.ref(e))
		if _, id, at, err := eventlog.ParseRef(names[0]); err == nil {
			names = append(names, id, at.Name)
		}
		for _, name := range names {
			if found, isWanted := s.matches[name]; isWanted {
				s.matches[name] = append(found, e)
			}
		}
	}
}

// result returns the offered event that has name, or nil if there is none. It returns an ErrWrong error if there are
// several.
func (s nameSearch[T]) result(name string) (*T, error) {
	found := s.matches[name]
	switch len(found) {
	case 0:
		return nil, nil
	case 1:
		return &found[0], nil
	}
	return nil, fmt.Errorf("%w: %s is the name of %s and of %s; give topic/id or the ref",
		ErrWrong, name, eventName(s.ref(found[0])), eventName(s.ref(found[1])))
}

// findByName returns the result of a nameSearch for one name.
func findByName[T any](name string, all []T, ref func(T) string) (*T, error) {
	s := newNameSearch([]string{name}, ref)
	s.offer(all...)
	return s.result(name)
}
