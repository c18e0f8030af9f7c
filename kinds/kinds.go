// Package kinds adds drm's built-in resource kinds to a program that uses package drm: websocket and redis feeds, HTTP
// polls, webhooks, and sources that create resources from a list.
//
//	node, err := drm.Open(ctx, drm.Options{})
//	kinds.Add(node, kinds.Options{Receive: func(ctx context.Context, m kinds.Message) error { … }})
//	err = node.Run(ctx)
//
// "drm run" is built on this package. Importing it links the websocket, redis and NATS clients and the expression
// language; package drm alone links none of them.
package kinds

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/resources"
)

// Message is one message that a resource received.
type Message struct {
	ID          string // unique within Source; the same in every attempt
	Source      string // drm/<kind>/<id>, such as drm/websocket/trades
	Type        string // such as drm.websocket.message
	Subject     string
	Time        time.Time // arrival time
	Data        []byte
	ContentType string // media type of Data; detected from Data if empty
	Epoch       int64  // epoch of the claim under which the message was received
	Seq         uint64 // sequence number within the epoch, starting at 1
	Node        string // ID of the holder
}

// Options configures the built-in kinds of a node. With the zero value, the node runs all built-in kinds, writes
// messages to standard output unless a spec names a sink, and connects to public addresses only.
type Options struct {
	// Receive is called with the messages of resources whose sink has the type "receive", which run only on nodes that
	// set Receive, and of resources without a sink that run on this node. Messages of one resource arrive one at a time
	// and in order. After an error or a panic, the message is retried with backoff. An error from drm.Permanent rejects
	// the message: it is counted and dropped, or goes to the sink's dead_letter topic.
	//
	// Delivery is at least once: deduplicate by Message.ID. Message.Epoch is a fencing token that increases with each
	// holder. ctx ends when this node may no longer act for the resource.
	Receive func(ctx context.Context, m Message) error
	// ReceiveBatch takes the place of Receive for a destination that acknowledges many messages at once, such as Kafka
	// or a database. It gets the waiting messages of one resource, up to the sink's batch.max, and returns nil when all
	// are stored. It may keep the slice. Add panics if both callbacks are set.
	//
	// After an error or a panic, all messages are sent again, in smaller batches. An error from drm.Permanent rejects a
	// message only once it is alone in its batch.
	ReceiveBatch func(ctx context.Context, batch []Message) error
	// Stdout is the output of sinks of type stdout; default os.Stdout. It is not used if a callback is set.
	Stdout io.Writer

	// AllowPrivate lets resources connect to private networks, and AllowLoopback to this machine.
	AllowPrivate, AllowLoopback bool
	// SinkDir is the directory below which sinks of type file may write. If it is empty, file sinks are refused.
	SinkDir string
	// SecretDirs are the directories below which specs may read secrets, certificates and keys. SecretEnv has the
	// variables that they may read, by name or by a pattern of path.Match, such as FEED_*; Add panics if one is
	// malformed. By default, specs read neither. Both settings apply to all nodes of the process.
	SecretDirs []string
	SecretEnv  []string
	// MaxBacklog is how many events of a topic may wait for its fastest webhook. Beyond that, Node.Publish, the HTTP
	// API and topic sinks apply backpressure and accept no more events. With 0, only the budget of trim/topics limits
	// a topic.
	MaxBacklog int
	// ResourceMetrics selects the resources that get series of their own, at most 1,000 per node. Each entry is
	// KIND/ID, with the wildcards of path.Match. Add panics if one is malformed.
	ResourceMetrics []string
}

// Add registers all built-in kinds with a node. Call it once, before Run.
func Add(n *drm.Node, o Options) {
	inner := resources.Options{
		Stdout: o.Stdout, AllowPrivate: o.AllowPrivate, AllowLoopback: o.AllowLoopback, SinkDir: o.SinkDir, SecretDirs: o.SecretDirs,
		SecretEnv: o.SecretEnv, MaxBacklog: o.MaxBacklog, ResourceMetrics: o.ResourceMetrics,
	}
	if o.Receive != nil {
		inner.Receive = func(ctx context.Context, m resources.Message) error { return o.Receive(ctx, newMessage(m)) }
	}
	if o.ReceiveBatch != nil {
		inner.ReceiveBatch = func(ctx context.Context, batch []resources.Message) error {
			own := make([]Message, len(batch)) // which the program may keep or reorder
			for i, m := range batch {
				own[i] = newMessage(m)
			}
			return o.ReceiveBatch(ctx, own)
		}
	}
	resources.Add((*node.Node)(n), inner)
}

func newMessage(m resources.Message) Message {
	return Message{
		ID: m.ID, Source: m.Source, Type: m.Type, Subject: m.Subject, Time: m.Time, Data: m.Data, ContentType: m.ContentType,
		Epoch: m.Epoch, Seq: m.Seq, Node: m.Node,
	}
}

// Names returns the names of the built-in kinds, sorted.
func Names() []string { return resources.Names() }

// Check validates a spec of a built-in kind. It needs neither etcd nor a network.
func Check(kind string, spec json.RawMessage) error { return resources.Check(kind, spec) }

// Schema returns the JSON Schema of a built-in kind's specs, with a description of each field.
func Schema(kind string) (map[string]any, error) { return resources.Schema(kind) }
