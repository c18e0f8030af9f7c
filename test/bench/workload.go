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
	messages int // per turn, and with a rate, per websocket; a turn of polls lasts two intervals instead
	rate     int // messages a second on each websocket; 0 is one websocket at full speed
	// eventRate is the number of single events a second, each for another webhook; 0 is batches at full speed.
	eventRate int
	shaped    bool          // half of the messages are filtered out, and the others are reduced to three fields
	toRedis   bool          // the sink is a Redis stream instead of standard output
	changing  bool          // each poll gets a new body
	secure    bool          // each poll or webhook has an HTTPS host of its own
	lifelike  bool          // events have 1 to 20 kB, and the receiver responds after 100 to 500 ms
	idleFor   time.Duration // if set, the figure is the share of a core in turns of this length, after the messages

	reuse     bool // webhooks deliver as River does, at least once on kept connections
	randomIDs bool // events have random ids instead of ascending ones

	peers []*peer
	// goal, if set, limits drm's CPU time relative to the first peer's, or with idleFor, drm's percentage of a core.
	goal float64
	// earlierGoal, if set, limits drm's CPU time relative to that of release 0.7, which -beside must name.
	earlierGoal float64
	// reuseGoal, if set, adds a drm with reuse, and is its goal.
	reuseGoal float64
	// randomGoal, if set, adds a drm with randomIDs, and limits its CPU time relative to the first drm's.
	randomGoal float64
}

var (
	feedPeers  = []*peer{benthos, nodeScript}
	queuePeers = []*peer{river}

	fastFeed         = workload{source: fromWebsockets, messages: 100_000, peers: feedPeers, goal: 0.25}
	fastShapedFeed   = workload{source: fromWebsockets, messages: 40_000, shaped: true, peers: feedPeers, goal: 0.35}
	slowFeeds        = workload{source: fromWebsockets, messages: 20, rate: 10, peers: feedPeers, goal: 0.65}
	slowShapedFeeds  = workload{source: fromWebsockets, messages: 20, rate: 10, shaped: true, peers: feedPeers, goal: 0.5}
	slowFeedsToRedis = workload{source: fromWebsockets, messages: 20, rate: 10, toRedis: true, peers: []*peer{nodeScript}, goal: 1.3}
	unchangedPolls   = workload{source: fromPolls, peers: feedPeers, goal: 1, earlierGoal: 0.8}
	changedPolls     = workload{source: fromPolls, changing: true, peers: feedPeers, goal: 0.9}
	securePolls      = workload{source: fromPolls, secure: true, peers: []*peer{benthos}, earlierGoal: 0.5}
	webhookBurst     = workload{source: fromEvents, messages: 2_000, peers: queuePeers, goal: 1.5, reuseGoal: 0.5}
	randomBurst      = workload{source: fromEvents, messages: 2_000, randomGoal: 1.2}
	singleEvents     = workload{source: fromEvents, messages: 400, eventRate: 200, peers: queuePeers, earlierGoal: 0.8}
	subscriberEvents = workload{source: fromEvents, messages: 160, eventRate: 40, secure: true, lifelike: true, peers: queuePeers, earlierGoal: 0.8}
	idleNode         = workload{source: fromEvents, messages: 2_000, idleFor: 3 * time.Second, peers: queuePeers, goal: 1.5}
	restingNode      = workload{source: fromEvents, idleFor: 15 * time.Second, peers: queuePeers, earlierGoal: 0.7}
)

// countTurnMessages returns the number of messages in a turn with n resources.
func (w *workload) countTurnMessages(n int) int {
	if w.rate > 0 {
		return w.messages * n
	}
	return w.messages
}
