package webhook

import (
	"container/list"
	"iter"
	"time"
)

// deadLetter identifies a dead letter and the time at which it became one.
type deadLetter struct {
	ref            string
	since          time.Time
	firstAttemptAt time.Time
	match          match
}

// deadLetters is the in-memory index of a ledger's dead letters. An operator may name thousands of them, so finding or
// removing one visits no other. The zero value is empty.
type deadLetters struct {
	order list.List // of deadLetter, oldest first
	byRef map[string]*list.Element
}

func (d *deadLetters) count() int { return d.order.Len() }

// add adds b as the newest, and replaces a dead letter with the same ref.
func (d *deadLetters) add(b deadLetter) {
	if d.remove(b.ref); d.byRef == nil {
		d.byRef = map[string]*list.Element{}
	}
	d.byRef[b.ref] = d.order.PushBack(b)
}

// find returns the dead letter of the event ref, if there is one.
func (d *deadLetters) find(ref string) (b deadLetter, ok bool) {
	if e := d.byRef[ref]; e != nil {
		return e.Value.(deadLetter), true
	}
	return b, false
}

// remove removes the dead letter of the event ref, if there is one.
func (d *deadLetters) remove(ref string) {
	if e := d.byRef[ref]; e != nil {
		d.order.Remove(e)
		delete(d.byRef, ref)
	}
}

// oldest returns the oldest dead letter. There must be one.
func (d *deadLetters) oldest() deadLetter { return d.order.Front().Value.(deadLetter) }

// all returns the dead letters, oldest first. They must not change during the iteration.
func (d *deadLetters) all() iter.Seq[deadLetter] {
	return func(yield func(deadLetter) bool) {
		for e := d.order.Front(); e != nil && yield(e.Value.(deadLetter)); {
			e = e.Next()
		}
	}
}
