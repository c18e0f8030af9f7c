// Package drm runs each piece of work in exactly one of a program's processes, and fails over when that process dies.
// The processes coordinate through etcd leases, without a leader.
//
//	node, err := drm.Open(ctx, drm.Options{})
//	node.HandleFunc("ticker", func(ctx context.Context, r *drm.Resource) error { … })
//	err = node.Put(ctx, "ticker", "btc", spec) // in any process
//	err = node.Run(ctx)                        // in each process
//
// A resource is one piece of work, such as a connection or a poller. It has a kind, an ID and a JSON spec. Each process
// is a [Node], and the node that runs the [Handler] for a resource is its holder. Resources are balanced across the
// nodes that handle their kind, also when a node joins or leaves.
//
// # Which call for which job
//
//   - One connection per tenant, account or device: [Node.Handle] with [Typed]. Define the resources with [Node.Sync],
//     or with [Node.Put] and [Node.Remove]. Keep a cursor with [Resource.Save] and [Resource.Load].
//   - One background job, in place of leader election: [Node.Singleton].
//   - Find the process that holds a resource, or show its health: [Node.Get], [Node.List] and [Node.Watch].
//   - A job on a schedule: [Node.Cron].
//   - A critical section, such as a migration: [Node.Lock] and [Node.TryLock].
//   - Control retries: [RetryAfter], [Permanent] and [Node.Retry].
//
// # Guarantees
//
//   - At most one handler runs for a resource at a time, among all processes that are not suspended. The same holds for
//     the function of a lock, singleton or schedule.
//   - The next holder starts only after the handler has returned. A process that loses its lease cancels its handlers,
//     and exits with code 70 if one is still running after Options.StopTimeout.
//   - In a process that was suspended past its lease, [Resource.Err] and [Resource.Save] fail from the moment it
//     resumes. A request that was already sent may still arrive; the receiver can reject it by [Resource.Epoch], a
//     fencing token.
//   - While etcd is unreachable, all handlers stop within seconds. They start again when etcd is back.
//
// # Packages to import
//
// A program needs only these of the module's packages:
//
//   - This package runs handlers, locks and schedules.
//   - [github.com/drm-cluster/drm/kinds] adds websockets, webhooks and the other built-in kinds.
//   - [github.com/drm-cluster/drm/events] has the event, the receipt and the errors of [Node.Publish].
//   - [github.com/drm-cluster/drm/drmtest] simulates a cluster in a test.
//
// The other packages are the parts from which these are built. The repository has a guide in docs/library.md and
// complete programs in examples/.
package drm
