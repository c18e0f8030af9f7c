// Package redis implements the kind that sends the messages of Redis channels, a stream or a list to a sink. It
// promises nothing: programs run it with [github.com/drm-cluster/drm/kinds.Add].
//
//	pubsub, pattern, sharded                                      stream
//	resource ─┐ subscribes                                        resource: cursor in etcd
//	resource ─┼──▶ hub: one connection per server,                    │
//	resource ─┘    user and database ──┐                              ▼
//	   ▲                               │                          XREAD from the cursor ──▶ sink ──▶ cursor
//	   └──── buffer of each ◀──────────┘ messages                     ▲                                 │
//	           └──▶ sink                                              └─────────────────────────────────┘
//
// Lists are described in list.go. Package pipeline shapes and delivers the messages, and decides when to reconnect.
//
// A resource reports these states of package control: waiting, connecting, connected, sink_blocked, backing_off,
// silent and auth_failed.
//
// Guarantees:
//
//   - Thousands of resources that subscribe on one server as the same user share one connection. None can block the
//     others with a slow sink, a forbidden channel or an oversized message.
//   - Redis does not store pub/sub messages, so they can be missed. A gap with a time range is reported after each lost
//     connection, each move to another node and each drop from a full buffer.
//   - A stream resumes after the last entry that the sink accepted, on whichever node holds the resource. Each entry is
//     delivered at least once, under its Redis ID. Entries trimmed before they were read are reported as a gap.
//   - A list element is deleted only after the sink has accepted it, or the spec has excluded it. One that is lost is
//     moved to another list. The next holder delivers the elements that its predecessor took but did not finish.
//   - When a run's context ends, the buffer is delivered for as long as the stop allows. The next run's gap starts
//     before the first undelivered message. Nothing is sent once Claim.Held.Err is not nil.
//   - Memory is bounded by max_payload for one message and by buffer for queued messages.
package redis

import (
	"context"
	"encoding/json"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/pool"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

// Kind is the name of this kind in resource keys.
const Kind = "redis"

// Runner runs redis resources. It implements cluster.Runner.
type Runner struct {
	env     *kindenv.Env
	servers limit.Servers
	hubs    pool.Pool[hubKey, *hub]
}

// New returns a Runner.
func New(env *kindenv.Env) *Runner { return &Runner{env: env} }

// Check implements cluster.Runner. It validates a spec without accessing files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := readSpec(raw)
	return err
}

// Opens implements cluster.Opener. A run is open once it is connected.
func (r *Runner) Opens(state string) bool { return control.IsOpen(state) }

// Run implements cluster.Runner. It reads the channels, stream or list until ctx ends. It returns a permanent error if
// the spec is invalid. Errors of the server or the sink are reported and retried.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) (err error) {
	if err := limit.FindProcessor(ctx).Admit(ctx); err != nil {
		return err
	}
	var f *feed
	limit.FindProcessor(ctx).Run(ctx, func() { f, err = r.newFeed(ctx, c) })
	if err != nil {
		return cluster.Permanent(err)
	}
	defer func() { err = f.out.Close(err) }()
	defer func() { f.out.CloseBuffer(f.completeUntil) }()
	switch f.spec.Mode {
	case modeStream:
		return f.runStream(control.NewStamp(c))
	case modeList:
		return f.runList()
	}
	return f.runSubscriptions()
}

// runConnection waits until connectLimit and the server admit a connection to t, calls dial, and passes the connection
// to use. It counts the attempt, closes the connection, and returns why that has ended or could not be made.
func runConnection(ctx context.Context, c *pipeline.Connector, t *redisconn.Target, connectLimit pacing.ConnectLimit,
	dial func(context.Context) (*redisconn.Conn, error), use func(*redisconn.Conn) error,
) *pipeline.Failure {
	server := t.String()
	release, cause := c.Admit(ctx, pipeline.Attempt{Timeout: time.Duration(t.DialTimeout), Server: server, Limit: connectLimit})
	if cause != nil {
		return cause
	}
	defer release()
	conn, err := dial(c.Bind(ctx))
	if err != nil {
		cause = pipeline.ClassifyError(err)
		c.CountAttempt(server, cause)
		return cause
	}
	defer conn.Close()
	conn.TakeTurns(ctx)
	c.CountAttempt(server, nil)
	since := time.Now()
	cause = pipeline.ClassifyError(use(conn))
	cause.Uptime = time.Since(since)
	limit.FindProcessor(ctx).Continue(ctx)
	return cause
}
