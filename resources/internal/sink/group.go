package sink

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

const (
	// groupInterval is the pause after a write of a writeGroup, in which the messages for the next one arrive. A message
	// that finds the group idle is written at once.
	groupInterval = time.Millisecond
	// maxGroupBytes limits the data in one write of a writeGroup. It is the capacity of a pipe.
	maxGroupBytes = 64 << 10
)

// groupTarget is a target whose writes can be shared with other resources.
type groupTarget interface {
	// findGroup returns the group for the next message, or nil if the message needs send.
	findGroup() *writeGroup
}

// groupEntry is one message in a writeGroup.
type groupEntry struct {
	ctx     context.Context // the message must not be written after ctx has ended
	target  target
	message Message
	finish  func(error) // receives the result, once; it does not block
}

// errNotTried is the result of a groupEntry that was left to target.send without an attempt.
var errNotTried = errors.New("the message was not sent")

// writeGroup writes single messages of many resources to one destination together. Each resource has at most one
// message in the group, which still counts against its Buffer, so the group needs no limit of its own. It has a goroutine
// only while it writes. A writeGroup is safe for concurrent use.
type writeGroup struct {
	// write makes one attempt, and sees to it that each entry is finished. It may block; see encodeLive.
	write func([]*groupEntry)

	mu      sync.Mutex
	queue   []*groupEntry
	running bool // flush is running or scheduled
}

// add queues e, whose data must not exceed maxGroupBytes. It does not block.
func (g *writeGroup) add(e *groupEntry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.queue = append(g.queue, e)
	if !g.running {
		g.running = true
		go g.flush()
	}
}

// remove dequeues e, unless it is being written. Otherwise each run that ends during a blocked write would leave an entry.
func (g *writeGroup) remove(e *groupEntry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n := slices.Index(g.queue, e); n >= 0 {
		g.queue = slices.Delete(g.queue, n, n+1)
	}
}

// flush writes the queue, and runs again after groupInterval unless the queue was empty.
func (g *writeGroup) flush() {
	footprint.GrowStack()
	for more := true; more; {
		var entries []*groupEntry
		if entries, more = g.takeEntries(); len(entries) == 0 {
			return
		}
		g.write(entries)
	}
	time.AfterFunc(groupInterval, g.flush)
}

// takeEntries dequeues the entries for one write, and reports whether more are queued. If there are none, flush must
// return.
func (g *writeGroup) takeEntries() (entries []*groupEntry, more bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	size := 0
	for n, e := range g.queue {
		if size += len(e.message.Data); size > maxGroupBytes {
			entries, g.queue = g.queue[:n:n], g.queue[n:]
			return entries, true
		}
	}
	entries, g.queue = g.queue, make([]*groupEntry, 0, len(g.queue))
	g.running = len(entries) > 0
	return entries, false
}

// encodeLive calls encode with each entry and its index, and then checks the entries' contexts against the clock. That
// is the fence of a shared write, which must follow at once. If an entry fails either step, encodeLive finishes it and
// begins again without it. It returns the remaining entries.
func encodeLive(entries []*groupEntry, encode func(n int, e *groupEntry) error) []*groupEntry {
	for n, e := range entries {
		if encode(n, e) != nil {
			e.finish(errNotTried)
			return encodeLive(slices.Delete(entries, n, n+1), encode)
		}
	}
	live := entries[:0]
	for _, e := range entries {
		if fence.Cause(e.ctx) == nil {
			live = append(live, e)
		} else {
			e.finish(errNotTried)
		}
	}
	if len(live) < len(entries) {
		return encodeLive(live, encode)
	}
	return live
}
