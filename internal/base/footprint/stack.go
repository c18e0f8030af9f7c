package footprint

import (
	"fmt"
	"runtime/debug"
	"sync"
)

// StackCall calls a function on a temporary goroutine, so that the caller's stack stays at the minimum size. Call
// doesn't allocate: about one allocation in a hundred takes a deep call path, and a stack that has grown stays large.
type StackCall struct {
	run      func()
	done     sync.WaitGroup
	panicked error
}

// Set sets the function that Call runs.
func (c *StackCall) Set(f func()) {
	c.run = func() {
		defer c.done.Done()
		defer func() {
			if p := recover(); p != nil {
				c.panicked = fmt.Errorf("%v\n%s", p, debug.Stack()) // the caller's stack would not show the origin
			}
		}()
		GrowStack()
		f()
	}
}

// Call runs the function on a new goroutine and waits for it. A panic in the function is repeated in the caller.
func (c *StackCall) Call() {
	c.done.Add(1)
	go c.run()
	c.done.Wait()
	if c.panicked != nil {
		panic(c.panicked)
	}
}

// GrowStack grows the goroutine's stack to 8 KiB in one step. Call it first in a goroutine that is known to need a deep
// stack: Go doubles a full stack and adjusts every frame on it, which costs ten times as much as growing an empty one.
//
//go:noinline
func GrowStack() {
	var room [5 << 10]byte // forces a stack of 8 KiB
	keepAlive(room[:])
}

// GrowStackForRequest is GrowStack for a goroutine that sends HTTP requests, which need 16 KiB.
//
//go:noinline
func GrowStackForRequest() {
	var room [12 << 10]byte
	keepAlive(room[:])
}

//go:noinline
func keepAlive([]byte) {}

// RunOnTemporaryStack runs f on a temporary goroutine and waits for it to return. A panic in f is re-raised in the
// caller.
//
// A goroutine keeps the largest stack it ever needed: the runtime halves a stack only while three quarters of it are
// unused. Use RunOnTemporaryStack for rare, stack-hungry work of goroutines that are numerous and mostly idle.
func RunOnTemporaryStack(f func()) {
	var stackCall StackCall
	stackCall.Set(f)
	stackCall.Call()
}
