package pipeline

// maxCheckpoints bounds the memory of Checkpoints while the sink is blocked. Beyond it, the newest checkpoint replaces
// its predecessor, which only repeats more messages after a crash.
const maxCheckpoints = 1024

// Checkpoints holds the places in a source, such as cursors, that may be stored once the messages before them are
// settled. The zero value is empty. It is not safe for concurrent use.
type Checkpoints[T any] struct{ pending []checkpoint[T] }

type checkpoint[T any] struct {
	position uint64
	value    T
}

// Add records the place after the message at a position of the Feed. It replaces those that would be settled no sooner.
func (c *Checkpoints[T]) Add(position uint64, value T) {
	for n := len(c.pending); n >= maxCheckpoints || n > 0 && c.pending[n-1].position >= position; n-- {
		c.pending = c.pending[:n-1]
	}
	c.pending = append(c.pending, checkpoint[T]{position, value})
}

// IsEmpty reports whether no checkpoint waits for the sink.
func (c *Checkpoints[T]) IsEmpty() bool { return len(c.pending) == 0 }

// TakeSettled removes the checkpoints up to the settled position, and returns the newest of them, if there is one.
func (c *Checkpoints[T]) TakeSettled(settled uint64) (value T, found bool) {
	for len(c.pending) > 0 && c.pending[0].position <= settled {
		value, found = c.pending[0].value, true
		c.pending[0] = checkpoint[T]{}
		c.pending = c.pending[1:]
	}
	return value, found
}
