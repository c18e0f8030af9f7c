// Package cluster is drm's engine, which runs each resource on exactly one live node without a leader. It promises
// nothing: programs use [github.com/drm-cluster/drm].
//
// The engine moves a resource when its node fails, leaves or holds more than its share.
//
// Users put resource specs into a linearizable store, normally etcd. Every node watches the same keys and computes the
// same deterministic plan from them. A node takes a resource by creating its claim key with compare-and-swap, attached
// to one of the node's leases. If the node dies, its claims become free and the other nodes take over.
//
// The package reaches the store only through the [Store] interface, and imports no etcd, HTTP or Prometheus code.
// Package lease implements Store on etcd, and package clustertest in memory, so the whole protocol can be simulated in
// virtual time. [Loop] is a node, [Locker] provides named locks, and [Snapshot] gives tools a read-only view.
//
// # Terms
//
//   - A claim is the key claims/<kind>/<id>. The node that owns its lease is the resource's holder. Its mod revision is
//     the epoch, which runners use as a fencing token.
//   - A term is one lifetime of a node's leases. A node that loses them stops its runners and rejoins under a new term.
//   - Trust is the time for which a node may act on a lease. It counts from when the last acknowledged renewal was
//     sent, and ends well before the store can expire the lease.
//   - A lease is inherited if it predates the store's last election, so that the deposed leader knows it.
//   - The view is a node's copy of the watched keys. It has a slot for each resource and a peer for each term of a
//     node.
//   - The plan gives each unassigned resource a target node. A bid is an attempt to claim a resource.
//   - A hold is a node's state for one of its own claims. A run is one call of [Runner.Run], under one epoch.
//   - A hand-off moves a claim directly to another node, by rewriting it onto that node's intake lease. The room left
//     on that lease is the sender's credit.
//   - A gap is a resource's downtime between two runs.
//
// docs/reference/glossary.md and docs/internals/words.md have the full glossary.
//
// # From a change to a runner
//
//	           batches                      advance
//	Store ───────────────▶ view ─▶ plan ─▶ hold ─▶ run ─▶ Runner
//	  ▲      (one watch)                    │        │
//	  └──── guarded writes (request) ◀──────┘        └──▶ Event ─▶ log, metrics
//
// One goroutine, the loop, owns all of this state and never waits for the store or a runner.
//
//  1. loop.go:runTerm receives a batch from the watch. After steps 2 and 3, loop.go:runTurn performs steps 4 to 8.
//  2. fold.go:fold applies each record to the view, in revision order.
//  3. hold.go:onRecord updates the hold, if the record concerns a claim of this node, and marks it dirty.
//  4. bid.go:replan chooses targets for unassigned resources, by the rules in plan.go.
//  5. bid.go:sendBids bids for the resources targeted at this node, and move.go:beginMoves starts its hand-offs.
//  6. hold.go:advance decides the next step for each dirty hold: start, stop, rewrite, hand off or release.
//  7. run.go:startRun calls the runner in a new goroutine.
//  8. store.go:flush sends the guarded writes that these steps have queued.
//
// No step calls an earlier one. Responses from the store and returned runs enter at step 1, as the watch's batches do.
//
// # Safety invariants
//
//   - At most one runner of a resource is active on live processes. A runner starts only if the newest known record of
//     the claim is a put on a trusted lease of this term, with an epoch that is not spent (hold.go:advanceStopped).
//   - Trust is tracked per lease, and its loss is permanent (trust.go:onRenewal). One stop budget before the deadline,
//     every runner on the lease is cancelled. If one is still active at the deadline, the process exits
//     (trust.go:watchdog).
//   - Trust ends less than a TTL after a quorum last confirmed the store's leader, whatever renewals were acknowledged
//     since (trust.go:latestAnchor). This holds for locks too.
//   - Runners stop first. A claim is handed off or released only after its runner has returned (hold.go:advance), and a
//     lease is revoked only when it has no runner left (loop.go:closeTerm, term.go:retireLeases).
//   - Epochs only grow, and each is used once. An epoch is spent when its runner has returned, or a hand-off or release
//     was sent for it. To run again, the node rewrites the claim (hold.go:rewriteClaim), which also makes any delayed
//     request under the old epoch fail.
//   - Safety never depends on the plan. If nodes disagree on targets, compare-and-swap decides, and the rules above
//     hold.
//
// test/mutants breaks these rules one at a time to show that a test fails, and docs/internals/model has a formal model.
//
// # Failures
//
//   - A request times out. Its outcome is unknown. If the watch later shows a claim on one of this term's leases, the
//     node adopts it, and runs or releases the resource.
//   - The store is unreachable. Trust expires, the runners stop and the term ends. The node reports its view as stale,
//     and rejoins with a backoff.
//   - A process dies. Its supervisor marks the term as over in the node's key (takeover.go:EndTerm), and the other
//     nodes overwrite its claims. If it restarts first, it revokes their leases before it replaces that key
//     (term.go:register).
//   - A machine is lost. The node that monitors it polls the store for its last renewal, and marks the term as over as
//     soon as its runners must have stopped (takeover.go:monitorPeer). If that can't be proven, the leases expire.
//   - A node keeps crashing. Rebalancing gives it nothing until it has lasted a while (crashloop.go:updateCrashLoops).
//   - The loop hangs. Renewals stop (trust.go:checkLiveness), and the watchdog ends trust independently of the loop.
//   - A runner doesn't stop when trust ends. The process exits through [Config.Exit], and its supervisor ends the term.
//   - A deposed leader keeps acknowledging renewals. It serves no read, so trust ends before its successor lets the
//     leases expire.
//   - A paused leader resumes and revokes inherited leases. The holder's key has moved to a new lease and names them,
//     so other nodes wait, even those that join afterwards (election.go:startRevocationWaits).
//   - An operator deletes a claim. The holder may not know yet, so other nodes wait (fold.go:deletionCooldown).
//
// # Files
//
//	cluster.go    the stored records and their paths
//	store.go      the Store interface and request batching
//	config.go     Config and its defaults
//	loop.go       the event loop
//	backoff.go    the delay between attempts to begin a term
//	view.go       the view's data structures
//	fold.go       applying records to the view
//	plan.go       target selection and quotas; pure functions, without a clock or I/O
//	bid.go        when to replan and to bid
//	move.go       rebalancing and the queue of hand-offs
//	moveorder.go  which resources rebalancing moves first
//	crashloop.go  the wait before rebalancing to a node in a crash loop
//	hold.go       the state machine of one claim
//	check.go      spec validation outside the loop
//	run.go        Runner, Claim and the contexts of a run
//	status.go     retries, quarantine and status records
//	trial.go      trying a failing resource on other nodes, and ailing nodes
//	refusal.go    passing a resource on whose spec this node refuses
//	buffer.go     what a planned stop grants a feed for its buffer
//	stuck.go      reporting runners that don't stop
//	gap.go        measuring downtime
//	term.go       a term's leases and node key: joining and leaving
//	release.go    the releases with which a node shares a cluster
//	legacy.go     specs and statuses that earlier releases have stored
//	election.go   moving the node's key after an etcd election, and waiting after a deposed leader's revocations
//	trust.go      timing, renewals, the watchdog and reports to the supervisor
//	takeover.go   failover before the leases expire
//	lock.go       named locks, on the same leases and trust
//	lockqueue.go  the queue of one lock
//	inspect.go    events, gauges, queries and stale views
//	snapshot.go   the view for programs that are not nodes
package cluster
