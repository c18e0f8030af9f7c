// Package clustertest runs drm's engine without etcd and in virtual time, for drm's own tests. It promises nothing:
// programs are tested with [github.com/drm-cluster/drm/drmtest].
//
// The package provides an in-memory cluster.Store with fault injection, and the conformance suite that every
// cluster.Store must pass ([TestStore]).
//
//	            ┌ Client("a") ─ Network ─┐
//	node a ─────┤                        ├──── Memory: revisions, leases, history
//	            └ Clock (rate, jumps)    │        one linearizable store; operators
//	node b ────── Client("b") ─ Network ─┘        reach it directly: Put, Delete, …
//
// A [Memory] matches etcd in every behaviour that drm can observe:
//
//   - Each request that writes creates one revision, and its guards are evaluated before any write.
//   - An expired lease deletes all of its keys in one revision, some time after its TTL. Leases expire in no fixed
//     order.
//   - A renewal of an expired lease blocks until the lease is deleted.
//   - A leader election restarts the TTL of every lease.
//   - A compaction forces lagging followers to list again.
//   - A restored snapshot brings back its leases.
//
// Faults are fields of [Network], for one connection, and of [Settings], for the store. They may be changed at any time
// and use a seeded generator. Requests and responses can be slow, lost or cut off in either direction, requests can
// commit after their caller's timeout or arrive twice, watches can lag or stall, and a deposed leader can ack renewals
// indefinitely. [Rough] returns a random Network.
//
// # Time
//
// The package uses only package time, starts no goroutines for the store, and blocks only on channels and timers.
// Inside a testing/synctest bubble, minutes of cluster time therefore take milliseconds. Scheduled events, such as an
// expiry or the arrival of a request, run lazily during the next call. They run in order and with their scheduled time,
// so this can't be observed.
//
// A seed fixes each connection's random choices, but not the order in which Go runs goroutines. The same seed gives
// similar runs, not identical ones, so assert invariants rather than exact histories.
//
// # Not simulated
//
//   - Individual etcd members and their differences: a Memory acts as an up-to-date leader.
//   - Stale reads, permissions, tokens and TLS.
//   - A paused node: its goroutines keep running, and only its Clock can jump.
//   - The cost of requests: their latency depends on the Network, not on their size.
package clustertest
