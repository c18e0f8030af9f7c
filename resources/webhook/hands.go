package webhook

import (
	"runtime"
	"sync"
)

// workerPool are goroutines that call the receiver. They are used again while there is more to do: a new one begins with a
// small stack, which is copied several times until a request fits. They belong to one goroutine.
type workerPool struct {
	work       chan func() // nil: there is no more
	size, busy int
	group      sync.WaitGroup
}

func newWorkerPool() *workerPool { return &workerPool{work: make(chan func())} }

// run runs f on one of them. Whoever learns that f has ended calls done.
func (h *workerPool) run(f func()) {
	h.busy++
	if h.busy <= h.size {
		h.work <- f
		return
	}
	h.size++
	h.group.Go(func() {
		growStack()
		for f != nil {
			f()
			f = <-h.work
		}
	})
}

func (h *workerPool) markIdle() { h.busy-- }

// stopIdle ends those that have nothing to do.
func (h *workerPool) stopIdle() {
	for ; h.size > h.busy; h.size-- {
		h.work <- nil
	}
}

// close ends all of them, and returns when they have ended.
func (h *workerPool) close() {
	close(h.work)
	h.group.Wait()
}

// growStack has the stack of a goroutine grow to what a request needs. It begins with 2 KiB, and would be copied three
// times while the request is made.
//
//go:noinline
func growStack() {
	var room [12 << 10]byte
	runtime.KeepAlive(&room)
}
