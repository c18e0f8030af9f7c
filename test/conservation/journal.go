//go:build linux

package conservation

import (
	"context"
	"slices"
	"sync"
	"time"
)

// journal is the log of one source: the truth about what it has produced, and what it can still replay. The message
// with the number n has the index n-1. A journal is safe for concurrent use.
type journal struct {
	mu        sync.Mutex
	state     journalState
	acked     map[int]bool
	writtenAt map[int]time.Time // see markWritten
	changed   chan struct{}     // closed and replaced when messages are added
}

// journalState is a snapshot of a journal.
type journalState struct {
	messages []message
	oldest   int // the index of the oldest message that the source still has
	session  int // increases when the source forgets its session
	base     int // the number of messages before this session
}

// amnesia is what a source loses in a restart.
type amnesia int

const (
	losesNothing amnesia = iota
	losesLog             // the messages are gone, but their numbering continues
	losesSession         // the messages are gone, and a new session numbers from 1
)

func newJournal() *journal {
	return &journal{acked: map[int]bool{}, writtenAt: map[int]time.Time{}, changed: make(chan struct{})}
}

// add produces a message with each padding. If the source is another process, publish passes them to it, and otherwise
// publish is nil.
func (j *journal) add(paddings []int, publish func([]message) error) (err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	added, now := make([]message, len(paddings)), time.Now()
	for i := range added {
		added[i] = message{number: len(j.state.messages) + i + 1, earliest: now, padding: paddings[i]}
	}
	if publish != nil {
		err, now = publish(added), time.Now()
	}
	for i := range added {
		added[i].latest = now
	}
	j.state.messages = append(j.state.messages, added...)
	close(j.changed)
	j.changed = make(chan struct{})
	return err
}

// read returns the current state. The caller must not modify its messages.
func (j *journal) read() journalState {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.state
}

// forget discards what a restart loses.
func (j *journal) forget(a amnesia) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if a != losesNothing {
		j.state.oldest = len(j.state.messages)
	}
	if a == losesSession {
		j.state.session++
		j.state.base = len(j.state.messages)
	}
}

// keepNewest discards all messages but the newest count.
func (j *journal) keepNewest(count int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.state.oldest = max(j.state.oldest, len(j.state.messages)-count)
}

// follow passes the messages from the index next on to write, also future ones, until write fails or ctx ends.
func (j *journal) follow(ctx context.Context, next int, write func([]message) error) {
	for ctx.Err() == nil {
		j.mu.Lock()
		fresh, changed := j.state.messages[next:], j.changed
		j.mu.Unlock()
		if write(fresh) != nil {
			return
		}
		j.markWritten(fresh)
		next += len(fresh)
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// markWritten records when the bad ones of messages were first written. They may be so large that they wait in the
// server for longer than transitTime, which no client can see.
func (j *journal) markWritten(messages []message) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, m := range messages {
		if m.isBad() && j.writtenAt[m.number].IsZero() {
			j.writtenAt[m.number] = time.Now()
		}
	}
}

func (j *journal) acknowledge(number int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.acked[number] = true
}

// listUnacknowledged returns the numbers of the messages that the source has, and would send again.
func (j *journal) listUnacknowledged() map[int]bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	numbers := map[int]bool{}
	for _, m := range j.state.messages[j.state.oldest:] {
		if !j.acked[m.number] {
			numbers[m.number] = true
		}
	}
	return numbers
}

// listMessages returns a copy of all messages, in which those that the source no longer has are marked as forgotten.
func (j *journal) listMessages() []message {
	j.mu.Lock()
	defer j.mu.Unlock()
	all := slices.Clone(j.state.messages)
	for i := range j.state.oldest {
		all[i].forgotten = true
	}
	for number, at := range j.writtenAt {
		all[number-1].latest = at
	}
	return all
}

// findPosition returns the index of the message that follows the sequence number seq of this session. If the source no
// longer has that message, it returns the index of the oldest one.
func (s journalState) findPosition(seq int) int {
	return min(max(s.base+seq, s.oldest), len(s.messages))
}
