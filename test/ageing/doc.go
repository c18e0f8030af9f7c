//go:build linux && e2e

// Package ageing judges the rule that whatever drm stores for a resource or an event has something that deletes it.
// Customers come, publish, fail and leave in cycles, on one node, with short retentions in place of days.
//
//	customers (customer.go), one for each interface (interfaces.go)
//	   └─▶ stage (stage.go): a node, etcd, NATS, Redis, providers ─▶ cycles (play.go) ─▶ verdict (judge.go)
//
// The judge requires:
//
//   - Each webhook has delivered, lists, or reports as lost every event that was accepted for it.
//   - A healthy webhook loses nothing, and reports no loss, also while max_events is short.
//   - An event that is published again is a duplicate, whatever its trace context.
//   - In the end, etcd has the keys and leases that it began with, and NATS its consumers.
//   - The node has about the heap and the goroutines that it had after the first cycle.
//
// The judge times nothing: a retention becomes short only after the healthy webhooks have delivered their events.
package ageing
