package limit

import (
	"cmp"
	"context"
	"sync"
)

const (
	// initialSize is the size of the Window of an unknown server. Three nodes that start together then offer a server
	// with 10 handshakes a second less than ten seconds of work.
	initialSize = 32
	// defaultMaxSize is the default of Servers.MaxSize.
	defaultMaxSize = 4096
	// maxRate is more attempts a second than a node can make.
	maxRate = 10_000
)

// Servers has a Window for each server, so that a slow or dead server delays no other. The zero value is ready to use.
type Servers struct {
	// MaxSize limits each Window; 0 means the default.
	MaxSize int

	mu      sync.Mutex
	windows map[string]*sharedWindow
}

type sharedWindow struct {
	*Window
	users int // turns that wait or have not ended; guarded by Servers.mu
}

// Await waits for a Turn at a server, such as host:port. The timeouts of ctx stand still meanwhile. The error is the
// cause of ctx, or ErrSkipped.
func (s *Servers) Await(ctx context.Context, server string, a Attempt) (*Turn, error) {
	w := s.retain(server)
	t := &Turn{Attempt: a, window: w.Window, onEnd: func() { s.release(server, w) }}
	if err := w.await(ctx, t); err != nil {
		t.onEnd()
		return nil, err
	}
	return t, nil
}

func (s *Servers) retain(server string) *sharedWindow {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.windows[server]
	if w == nil {
		if s.windows == nil {
			s.windows = map[string]*sharedWindow{}
		}
		w = &sharedWindow{Window: NewWindow(initialSize, cmp.Or(s.MaxSize, defaultMaxSize))}
		s.windows[server] = w
	}
	w.users++
	return w
}

// release forgets a window that has become idle, unless its server is both fast and distant. A failover would otherwise
// spend several round trips on finding that out again. At 300 ms, a size of up to 3,000 is kept, and at 3 ms none.
func (s *Servers) release(server string, w *sharedWindow) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.users--
	if w.users > 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fastest > 0 {
		w.size, w.fastest = min(w.size, int(w.fastest.Seconds()*maxRate)), 0
	}
	if w.size <= w.initial {
		delete(s.windows, server)
	}
}
