//go:build linux && e2e

// Package isolation judges the invariant that one resource's trouble stays its own. Healthy accounts run on one node,
// first alone, and then beside ten times as many neighbours that all have the same trouble.
//
//	scenario: a kind (kinds.go), a trouble (troubles.go), and whether the neighbours use the same hosts
//	   └─▶ stage (stage.go): a node (nodes.go), providers ─▶ occasions (play.go) ─▶ verdict (judge.go)
//
// The occasions are steady work, a new account, and a restart of the provider. The judge requires:
//
//   - No healthy account fails, except for the restart itself.
//   - Each delivers all its messages.
//   - None waits for a neighbour's timeout. In virtual time, the judge measures that. With real processes it times
//     nothing: the neighbours' timeouts are longer than the test waits, except that of a refresh.
//   - A server that is slow but parallel gets all the requests at once that the specs allow.
//   - No event reaches an account whose spec doesn't select it (selection.go).
//
// TestCrashingTenant adds the neighbour that only a user's handler can be: one that crashes its process.
//
// Webhooks need etcd, and Redis feeds a Redis server, so only real processes run those.
package isolation
