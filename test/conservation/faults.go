//go:build linux && e2e

package conservation

// fault is something that goes wrong while the sources send.
type fault struct {
	name string
	rules
	slidesWindow bool   // a poll with dedupe lists fewer items than the fault makes it miss
	ttl          string // of the nodes; by default so long that a busy machine fences none

	adjustSpec func(*feed)  // if not nil, changes each spec before it is written
	play       func(*stage) // injects the fault, makes the sources send, and removes the fault
}

// faults has the slowest first, because several are played at a time.
var faults = []*fault{
	{name: "etcd_away", ttl: "8s", play: stopEtcd},
	{name: "burst", rules: lossless, play: sendBurst},
	{name: "drain_hung_sink", adjustSpec: setSinkTimeout("5s"), play: drainWithHungSinks},
	{name: "kill_hung_sink", slidesWindow: true, adjustSpec: setSinkTimeout("5s"), play: killWithHungSinks},
	{name: "sink_rejects_all", rules: lossless, play: rejectAllMessages},
	{name: "sink_rejects_some", rules: lossless, adjustSpec: makeRoomForLargeMessages, play: sendRejectedMessages},
	{name: "sink_down", rules: lossless, adjustSpec: giveUpEarly, play: takeSinksDown},
	{name: "sink_hangs", rules: lossless, adjustSpec: setSinkTimeout("1s"), play: hangSinks},
	{name: "buffer_full", rules: rules{overflows: true}, adjustSpec: shrinkBuffer, play: takeSinksDown},
	{name: "expression_fails", rules: lossless, adjustSpec: addFragileFilter, play: sendUnfilterableMessages},
	{name: "source_restarts", play: restartSources(losesNothing)},
	{name: "source_loses_log", slidesWindow: true, play: restartSources(losesLog)},
	{name: "source_forgets_session", slidesWindow: true, play: restartSources(losesSession)},
	{name: "drain", play: drainNode},
	{name: "kill", play: killWorker},
	{name: "edit", play: editSpecs},
	{name: "pause", slidesWindow: true, play: pauseFeeds},
	{name: "prune", slidesWindow: true, play: pruneFeeds},
	{name: "dead_connection", adjustSpec: setSinkTimeout("2s"), play: forgetConnections},
	{name: "gateway_before_work", adjustSpec: doubtBadGateway, play: killApplication(diesBeforeWork)},
	{name: "gateway_after_work", adjustSpec: doubtBadGateway, play: killApplication(diesAfterWork)},
	{name: "etcd_full", play: fillEtcd},
}

// findOmission returns why a pair is not played under a fault, or "" if it is played.
func findOmission(f *fault, p pair) string {
	if p.source.isWebhook() != p.sink.receiver {
		return "a webhook has a receiver instead of a sink"
	}
	switch f.name {
	case "dead_connection":
		if p.sink.name != "receiver_http2" {
			return "only HTTP/2 sends further requests on a connection that has not responded"
		}
	case "gateway_before_work", "gateway_after_work":
		if !p.source.isWebhook() {
			return "only webhooks have events in doubt"
		}
	case "sink_rejects_some":
		if p.sink.rejectedSize == 0 {
			return "Redis, files and pipes accept any single message"
		}
	case "buffer_full":
		if !p.source.buffered {
			return "drm reads the source only as fast as the sink accepts"
		}
		fallthrough
	case "sink_rejects_all", "sink_down", "sink_hangs", "drain_hung_sink", "kill_hung_sink":
		if p.sink.name == "event" {
			return "the event sink fails when etcd does, in etcd_full and etcd_away"
		}
	case "source_loses_log", "source_forgets_session":
		if p.source.name == "redis_list" {
			return "a list has no position, so no reader can know of elements that the server lost"
		}
		fallthrough
	case "source_restarts":
		if p.source.isWebhook() {
			return "the source of a webhook is etcd, which restarts in etcd_away"
		}
	}
	return ""
}
