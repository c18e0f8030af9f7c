//go:build linux && e2e

// Package overload judges the invariant that overload slows drm down, and never collapses it. It runs real nodes with
// hundreds of accounts, and makes one thing at a time far slower than the work offered.
//
//	scenario (scenarios.go): what is slow, and for which kind
//	   └─▶ stage (stage.go): etcd, three nodes, a provider ─▶ occasions (play.go) ─▶ verdict (judge.go)
//
// The occasions are a cold start, a failover, an edit of all specs, and the end of an outage. The judge counts, and
// times nothing:
//
//   - Everything finishes.
//   - Each service gets at most 1.2 times the requests that were necessary.
//   - No resource is invalid, fails or is the subject of a notice, except for the outage itself.
//   - No refresh token and no lease is lost.
//
// Further scenarios flood connections that are already open (flood.go). The node must keep its leases, its connections
// and its messages, say that it lacks CPU time, and stay within its memory, sockets included (memory.go). In
// starved.go, it must keep them with far less CPU time than its pings need.
//
// In outage.go, a sink is down while every kind of feed is offered large messages. The peak of the node's memory must
// stay within its limit, feeds whose sinks work must go on, and afterwards each message must arrive (arrivals.go).
package overload
