//go:build linux

package main

import (
	"time"
)

const (
	workloadTTL  = "30s"
	pollInterval = 2 * time.Second
	eventBatch   = 100 // events in one request to publish
)

// source is where the messages of a workload come from.
type source int

const (
	fromWebsockets source = iota
	fromPolls
	fromEvents // published over HTTP, and delivered as signed webhooks
)

// workload is a load that drm and its peers all handle. Its messages are 256 bytes of JSON.
type workload struct {
	source   source
	messages int  // per turn, and with a rate, per websocket; a turn of polls lasts two intervals instead
	rate     int  // messages a second on each websocket; 0 is one websocket at full speed
	shaped   bool // half of the messages are filtered out, and the others are reduced to three fields
	toRedis  bool // the sink is a Redis stream instead of standard output
	changing bool // each poll gets a new body
	idle     bool // the figure is the share of a core after the turns

	peers []*peer
	// goal limits drm's CPU time relative to the first peer's, or with idle, drm's percentage of a core.
	goal float64
	// reuseGoal, if set, adds a drm that delivers as River does, at least once on kept connections, and is its goal.
	reuseGoal float64
}

var (
	feedPeers = []*peer{benthos, nodeScript}

	fastFeed         = workload{source: fromWebsockets, messages: 100_000, peers: feedPeers, goal: 0.25}
	fastShapedFeed   = workload{source: fromWebsockets, messages: 40_000, shaped: true, peers: feedPeers, goal: 0.35}
	slowFeeds        = workload{source: fromWebsockets, messages: 20, rate: 10, peers: feedPeers, goal: 0.65}
	slowShapedFeeds  = workload{source: fromWebsockets, messages: 20, rate: 10, shaped: true, peers: feedPeers, goal: 0.5}
	slowFeedsToRedis = workload{source: fromWebsockets, messages: 20, rate: 10, toRedis: true, peers: []*peer{nodeScript}, goal: 1.3}
	unchangedPolls   = workload{source: fromPolls, peers: feedPeers, goal: 1}
	changedPolls     = workload{source: fromPolls, changing: true, peers: feedPeers, goal: 2.5}
	webhookBurst     = workload{source: fromEvents, messages: 2_000, peers: []*peer{river}, goal: 1.5, reuseGoal: 1}
	idleNode         = workload{source: fromEvents, messages: 2_000, idle: true, peers: []*peer{river}, goal: 1.5}
)

// countTurnMessages returns the number of messages in a turn with n resources.
func (w *workload) countTurnMessages(n int) int {
	if w.rate > 0 {
		return w.messages * n
	}
	return w.messages
}
