package footprint

import (
	"sync"
	"sync/atomic"
	"time"
)

// overdraft is the memory for feeds that have nothing queued, and whose next message fits neither the budget nor their
// share. Only a message can show whether their sink works, so some of them may read one. The overdraft is as large as
// the reserve. It admits a feed while each of three levels has taken less than so many quarters of it:
//
//	the feeds of             its sink   its sink's server   the node
//	admit a feed below       1          2                   3
//	and a proven one below   2          3                   4
//
// A feed is proven if its sink has accepted a message since the shortage began. A sink that is down keeps its quarter,
// and then its other feeds wait. One that works gives it back with each message. A message counts as at most a quarter,
// so that none is too large.
type overdraft struct {
	used       atomic.Int64              // in bytes
	shortSince atomic.Pointer[time.Time] // when the buffers last outgrew their part of the memory

	mu     sync.Mutex
	levels map[uint64]*level
}

// quarter is a quarter of the overdraft in the unit of a level. That is not the byte, because the memory shrinks during
// an outage, and the first sink would then have taken what was left for the others.
const quarter = 1 << 16

// level is what the feeds of one sink, server or node have taken from the overdraft.
type level struct {
	name    uint64
	taken   int64
	blocked int           // the Holdings that have taken some, and whose sink is blocked
	users   int           // the Holdings that refer to it
	freed   chan struct{} // wakes one waiting feed
	works   atomic.Bool   // of a sink: it has accepted messages since it last blocked a feed
}

// add changes what was taken from the level with the given index, and returns the change for the next one. A charge can
// grow after its admission, so a level counts there for just less than would close that one alone.
func (l *level) add(growth int64, index int) int64 {
	most := int64(index+2)*quarter - 1
	before := min(l.taken, most)
	l.taken += growth
	return min(l.taken, most) - before
}

// Refusal says why a feed gets no memory.
type Refusal struct {
	Freed     <-chan struct{} // signals that another attempt may succeed; may be nil
	IsBlocked bool            // the memory is kept by a sink that is blocked, and not merely in use
}

// watchUse is told that the buffers' use has grown to used bytes.
func (o *overdraft) watchUse(used, growth, part int64) {
	if used > part && used-growth <= part {
		o.shortSince.Store(new(time.Now()))
	}
}

// judge returns nil if the levels admit a feed whose sink last accepted a message at acceptedAt. The caller holds o.mu,
// as for the methods below.
func (o *overdraft) judge(levels *[3]*level, acceptedAt time.Time) *Refusal {
	quarters := int64(1)
	if since := o.shortSince.Load(); since != nil && acceptedAt.After(*since) {
		quarters++
	}
	for i, l := range levels {
		if l.taken >= (quarters+int64(i))*quarter {
			return &Refusal{l.freed, l.blocked > 0}
		}
	}
	return nil
}

// join returns the levels of a sink, its server and the node, and creates those that are missing.
func (o *overdraft) join(sink, server uint64) *[3]*level {
	if o.levels == nil {
		o.levels = map[uint64]*level{}
	}
	var levels [3]*level
	for i, name := range [...]uint64{sink<<2 | 2, server<<2 | 1, 0} {
		if o.levels[name] == nil {
			o.levels[name] = &level{name: name, freed: make(chan struct{}, 1)}
		}
		levels[i] = o.levels[name]
		levels[i].users++
	}
	return &levels
}

// leave undoes join.
func (o *overdraft) leave(levels *[3]*level) {
	for _, l := range levels {
		if l.users--; l.users == 0 {
			delete(o.levels, l.name)
		}
	}
}
