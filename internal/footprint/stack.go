package footprint

import (
	"fmt"
	"runtime/debug"
	"sync"
)

// Aside calls a function on a stack that goes away, for a goroutine that is to keep the smallest of stacks. Call takes
// no memory: Go's allocator goes deep about one time in a hundred, and a stack that has grown once stays so.
type Aside struct {
	run      func()
	done     sync.WaitGroup
	panicked error
}

// Set says what is to be called.
func (a *Aside) Set(f func()) {
	a.run = func() {
		defer a.done.Done()
		defer func() {
			if p := recover(); p != nil {
				a.panicked = fmt.Errorf("%v\n%s", p, debug.Stack()) // the caller's would not tell where
			}
		}()
		GrowStack()
		f()
	}
}

// Call calls it and waits for it. Its panic becomes one of the caller.
func (a *Aside) Call() {
	a.done.Add(1)
	go a.run()
	a.done.Wait()
	if a.panicked != nil {
		panic(a.panicked)
	}
}

// GrowStack is for the beginning of a goroutine that is known to go deep. Go doubles a stack each time it is full, and
// then has to adjust every call on it; an empty one grows in one step, for a tenth of that.
//
//go:noinline
func GrowStack() {
	var room [5 << 10]byte // makes it 8 KiB
	keepAlive(room[:])
}

//go:noinline
func keepAlive([]byte) {}
