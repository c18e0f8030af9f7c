// Package conservation checks from outside that drm accounts for every message, under faults of the source, the sink,
// the node and etcd. The nodes, etcd, Redis and NATS are real.
//
// Each fault gets a cluster of its own, the stage. A stage runs many feeds at once, one for each pair of a source and a
// sink, and every source sends numbered messages:
//
//	start the feeds ──▶ inject the fault, and remove it ──▶ wait until messages arrive again ──▶ judge each feed
//
// The judge is a pure function of a feed's record. Each number must have reached the sink, be a dead letter, be still
// at the source, or have a gap in its place. A loss that drm decided must show in the phase, a metric and a notice.
// judge.go says when a gap is no excuse, and judge_sequence.go checks the order and bounds duplicates. Content and
// destination are checked on arrival, in feed.go.
//
// A webhook is a feed too: its topic is the source, and its receiver the sink. An operator resolves its events in
// doubt, so every good event must arrive. judge_webhook.go also forbids duplicates, disorder and untrue reports.
//
// The files devices_*.go have a second judge on the same stage. Each feed follows the devices of a provider, by a poll
// that emits the differences or by a socket with a snapshot, and a subscriber applies its events. The subscriber checks
// each event on arrival, and must have the provider's state after each fault of listDeviceFaults.
//
// To add a source, a sink or a fault, add an entry to sourceTypes, sinkTypes or listFaults. omissions.go has
// the combinations that are not played.
package conservation
