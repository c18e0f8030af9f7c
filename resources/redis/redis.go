// Package redis is the kind of resource that follows channels, a stream or a list of somebody else's redis server and
// hands what it receives to a sink.
//
//	pubsub, pattern, sharded                                      stream
//	resource ─┐ subscribes                                        resource: cursor in etcd
//	resource ─┼──▶ hub: one connection per server,                    │
//	resource ─┘    user and database ──┐                              ▼
//	   ▲                               │                          XREAD from the cursor ──▶ sink ──▶ cursor
//	   └──── buffer of each ◀──────────┘ messages                     ▲                                 │
//	           └──▶ sink                                              └─────────────────────────────────┘
//
// How elements of a list are taken is told in queue.go.
//
// It reports the states that package resources names: waiting, connecting, connected, sink_blocked, backing_off, silent
// and auth_failed.
//
// What is promised:
//
//   - Thousands of resources that follow channels of a server as the same user share one connection. None can hold up
//     the others: not by a slow sink, a channel that it may not read, or a message that is too long.
//   - What redis does not keep for subscribers can be missed, and that is told: after each loss of the connection, each
//     move to another node and each message dropped for want of room there is a gap, from when to when.
//   - A stream is read on from where the sink has taken it, by whichever node holds it: an entry is handed to the sink
//     at least once, under the id that redis gave it. What was trimmed before it was read is told as a gap.
//   - An element of a list is gone from there only when the sink has it. Who holds the resource next hands on what the
//     one before had taken and not done.
//   - When the context of a run ends, the sink is given what waits in the buffer, for half a second at most. The gap
//     that the next run tells begins before what it has not taken. Not a byte is sent once the Err of Claim.Held is not
//     nil.
//   - Memory is bounded: by max_payload for a message, by buffer for those that wait.
package redis

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/pool"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/state"
)

// Kind is what resources of this package are called in keys.
const Kind = "redis"

// Options say what the redis resources of a node share. Sinks and Book are required.
type Options struct {
	Sinks   *sink.Set
	Book    *state.Book        // keeps the cursors
	Dialer  *redisconn.Dialer  // nil: under the strictest guard
	Budgets *resources.Budgets // nil: those of a node that is alone
	Meter   resources.Meter
	Log     *slog.Logger // nil: none

	Notices *notice.Notifier // nil: notify has no effect
}

// Runner holds redis resources. It implements cluster.Runner.
type Runner struct {
	sinks    *sink.Set
	book     *state.Book
	dialer   *redisconn.Dialer
	budgets  *resources.Budgets
	meter    resources.Meter
	log      *slog.Logger
	notifier *notice.Notifier

	hubs pool.Pool[hubKey, *hub]
	// drainTimeout is how long the end of a run may wait for what servers have sent already.
	drainTimeout time.Duration
}

// New returns a Runner.
func New(o Options) *Runner {
	if o.Dialer == nil {
		o.Dialer = redisconn.NewDialer(nil)
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Budgets == nil {
		o.Budgets = resources.NewBudgets(func() int { return 1 }, o.Meter)
	}
	return &Runner{
		sinks: o.Sinks, book: o.Book, dialer: o.Dialer, budgets: o.Budgets, meter: o.Meter, log: o.Log,
		notifier: o.Notices, drainTimeout: 200 * time.Millisecond,
	}
}

// Check implements cluster.Runner: it says what is wrong with a spec, without looking at files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := readSpec(raw)
	return err
}

// Opens implements cluster.Opener: a run is open once it is connected.
func (r *Runner) Opens(state string) bool { return resources.IsOpen(state) }

// Run implements cluster.Runner: it follows the channels or the stream until ctx ends. It returns a permanent error
// when the spec is wrong; every other trouble it reports and tries again.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	f, err := r.newFeed(ctx, c)
	if err != nil {
		return cluster.Permanent(err)
	}
	defer r.notifier.Watch(ctx, &f.claim, f.spec.Notify).Close(nil)
	defer func() { f.buffer.Close(f.completeUntil) }()
	switch f.spec.Mode {
	case modeStream:
		return f.runStream()
	case modeList:
		return f.runList()
	}
	return f.runSubscriptions()
}
