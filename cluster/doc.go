// Package cluster keeps every resource held by exactly one live node, without a leader.
//
// A resource is anything that must run somewhere and only once. Users put it into a store; nodes claim it with keys on
// their leases, watch for deletions, and take over by compare-and-swap what falls free. This package is the whole of
// that, above a small port to the store: it holds the words, the plan and the one loop, and knows neither etcd, nor
// HTTP, nor Prometheus. The arrow points this way on purpose: package lease depends on cluster, so that what the
// project is about can be read, tested and simulated by itself.
//
//	           batches                     advance
//	Store ───────────────▶ view ─▶ plan ─▶ hold ─▶ run ─▶ Runner
//	  ▲      (one watch)                    │        │
//	  └──── guarded writes (request) ◀──────┘        └──▶ Event ─▶ log, metrics
//
// # One change, followed to its runner
//
//  1. loop.go:serve takes a batch from the watch, and ends with a turn of steps 4 to 8.
//  2. fold.go:fold takes each record into the view, in revision order.
//  3. hold.go:onRecord notes in a hold what the record says of a claim of this node.
//  4. bid.go:replan says who is to have what nobody holds, by the rules in plan.go.
//  5. bid.go:bid claims what is this node's part of that; move.go:beginMoves chooses what it gives away.
//  6. hold.go:advance decides the next step for each claim about which something has changed.
//  7. run.go:start runs it, in a goroutine of its own.
//  8. store.go:flush sends the guarded writes that these steps have asked for.
//
// No step calls an earlier one. Answers to writes, and runners that have returned, come in at step 1 as the watch does.
//
// # Beside this path
//
//	cluster.go   what lies in the store, and where
//	view.go      what a node knows of that
//	term.go      a node's own key, and the leases that its claims are on
//	backoff.go   when it tries again after it has lost them
//	trust.go     until when it may act on them
//	takeover.go  how it is proven that another node's runners are over
//	check.go     how specs are checked beside the loop
//	trouble.go   what becomes of a resource that fails
//	trial.go     whether that is the fault of its node
//	failures.go  which failures other nodes have too, so that no trial can help
//	tolerance.go when an imbalance is worth moves
//	gap.go       since when a resource has had no runner
//	stale.go     when the view is reported as out of date
//	outcome.go   how "done" and permanent failures are recorded
//	lock.go      named locks, on the same leases and trust; lockqueue.go has their queue
//	election.go  why keys move to new leases after an election; lockleases.go does that for locks
//	inspect.go   what a node tells: events, gauges, answers
//	snapshot.go  the same view for programs that take no part
//
// # Words
//
// docs/words.md and docs/internals/words.md say what resource, term, claim, epoch, view, plan, runner and hand-off
// mean. Beside them a hold is a claim of this node's term and what is known about it, a bid is an attempt to claim, a
// peer is a node as the view has it, and a run is one life of a runner.
//
// # What is promised, and what it rests on
//
//   - At most one runner of a resource runs on live processes. A runner starts only when the newest record known of
//     the claim is a put, on a lease of this term that is trusted, under an epoch that is not spent
//     (hold.go:advanceStopped).
//   - Trust is anchored at the request, per lease, and lost for good (trust.go:renewed). One stop budget before it ends
//     every runner on the lease is cancelled; at its end a process with a runner left is ended (trust.go:watchdog).
//   - Stop first: a claim is handed off or released only after its runner has returned (hold.go:advance), and leases
//     are revoked only when no runner is left on them (loop.go:closeTerm, term.go:retireLeases).
//   - Epochs only grow and are used once: an epoch whose runner has ended, or for which a hand-off or release was
//     sent, never runs again (hold.spent). To go on, the claim is rewritten, which also makes the late request fail.
//   - Safety never depends on the plan: whatever it says, the compare-and-swap and the rules above hold.
//
// # What happens when …
//
//   - a request times out: its outcome is unknown. What the watch shows later is adopted, run or given back.
//   - the store can't be reached: trust runs out, runners stop, the term ends. The node reports its view as
//     stale, and lists anew when it can.
//   - a process dies: its supervisor writes into the node's key that the term is over, and others rewrite its claims
//     (takeover.go:EndTerm).
//   - a machine is lost: the node that looks after it asks the store when it was last heard of, and writes the same as
//     soon as its runners must be over (takeover.go:lookAfterWard). What can't be proven so expires.
//   - the loop hangs: renewals stop, since they need its tick, and the watchdog ends trust without it.
//   - a runner doesn't stop: the process ends (Config.Exit), and its supervisor revokes the leases.
package cluster
