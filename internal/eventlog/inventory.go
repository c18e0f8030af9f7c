package eventlog

import (
	"context"
	"iter"
)

// This file describes the stored events to the event log's budget: where they are, how large they are, and
// whether backpressure has admitted them. A Log keeps the inventory, and package trim reads it.

// Overhead is about how many bytes etcd needs for an event beside its value: for its key, and for the key that reserves
// its id.
const Overhead = 300

// MaxIndexed is how many events fit into the index of a node with 256 MiB, as the shipped sidecar has. At 200 bytes
// each, they take a third of its memory. etcd's default quota would hold ten times as many small events.
const MaxIndexed = 400_000

// Stored is a stored event without its content.
type Stored struct {
	Path string // of its key
	Rev  int64  // Rev and Name are its events.Position
	Name string
	// Bytes includes the Overhead. Bytes and IsAdmitted are zero for an event that awaits Inventory.Measure.
	Bytes      int64
	IsAdmitted bool // its publisher obeys backpressure
}

// Inventory is a node's view of all stored events. It is safe for concurrent use.
type Inventory interface {
	// CountTotal returns the number of events, the sum of their Bytes, and how many of them await Measure.
	CountTotal() (events, bytes, unmeasured int64)
	// ListTopics returns the names of the topics that have events.
	ListTopics() []string
	// ListEvents returns the events of a topic in log order.
	ListEvents(topic string) iter.Seq[Stored]
	// CatchUp waits until the view has every change that was committed before the call.
	CatchUp(ctx context.Context) error
	// Measure reads the events that were published while the node didn't follow the log. Each is read once.
	Measure(ctx context.Context) error
}
