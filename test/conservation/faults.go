//go:build linux

package conservation

import "slices"

// fault is something that goes wrong while the sources send.
type fault struct {
	name string
	rules
	slidesWindow bool   // a poll with dedupe lists fewer items than the fault makes it miss
	balances     bool   // the first node hands feeds to a node that joins
	hasFounders  bool   // each pair has a second feed, which starts first and so opens what the two share
	ttl          string // of the nodes; by default so long that a busy machine fences none

	omit       func(pair) string // if not nil, returns why a pair is not played, or ""
	adjustSpec func(*feed)       // if not nil, changes each spec before it is written
	play       func(*stage)      // injects the fault, makes the sources send, and removes the fault
}

// shortTTL is the TTL for faults in which leases expire.
const shortTTL = "8s"

// listFaults returns the faults of a seed. It has the slowest first, because several are played at a time.
func listFaults(seed uint64) []*fault {
	return slices.Concat([]*fault{
		{
			name: "machine_half_broken", stops: true, play: unmountOnHolder,
			omit: omitUnlessSink("the other sinks fail for all nodes alike", "file"),
		},
		{
			name: "sink_down_for_long", lossless: true, resends: true, adjustSpec: setSinkTimeout("1s"), play: takeSinksDownBesideSpare,
			omit: omitUnlessSink("machine_half_broken has the file, and the others add nothing", "http_batches", "redis", "nats"),
		},
		{
			name: "machine_half_broken_and_cut_off", stops: true, adjustSpec: blockEarly, play: cutOffOnBrokenHolder,
			omit: omitUnlessStaying,
		},
		{
			name: "first_user_leaves", reconnects: true, resends: true, hasFounders: true, omit: omitUnbreakable,
			adjustSpec: setSinkTimeout("1s"), play: cutConnectionsAfterFounders,
		},
		joinDuring(absentSink),
		joinDuring(rejectingSink),
		{name: "etcd_away", resends: true, ttl: shortTTL, play: stopEtcd},
		interruptRuns(loseMachine),
		{name: "burst", lossless: true, resends: true, play: sendBurst},
	}, chooseOverlaps(seed), backlogFaults, badMessageFaults, batchFaults, []*fault{
		{
			name: "sink_rejects_all", lossless: true, rejects: true, omit: omitUnbreakable,
			play: rejectAllMessages,
		},
		{
			name: "sink_rejects_some", lossless: true, rejects: true, omit: omitUnselective,
			adjustSpec: makeRoomForLargeMessages, play: sendRejectedMessages,
		},
		{
			name: "sink_down", lossless: true, resends: true, omit: omitUnbreakable,
			adjustSpec: giveUpEarly, play: takeSinksDown,
		},
		{
			name: "sink_hangs", lossless: true, resends: true, omit: omitUnbreakable,
			adjustSpec: setSinkTimeout("1s"), play: hangSinks,
		},
		{
			name: "buffer_full", overflows: true, resends: true, omit: omitUnbuffered,
			adjustSpec: shrinkBuffer, play: takeSinksDown,
		},
		{
			name: "sink_drops", drops: true, resends: true, rejects: true, omit: omitUnlessDropping,
			adjustSpec: dropEarly, play: takeSinksDown,
		},
		{name: "expression_fails", lossless: true, adjustSpec: addFragileFilter, play: sendUnfilterableMessages},
		{name: "source_restarts", reconnects: true, omit: omitWebhooks, play: restartSources(losesNothing)},
		{name: "source_loses_log", reconnects: true, slidesWindow: true, omit: omitUnaware, play: restartSources(losesLog)},
		{name: "source_forgets_session", reconnects: true, slidesWindow: true, omit: omitUnaware, play: restartSources(losesSession)},
		interruptRuns(drainNode),
		interruptRuns(killWorker),
		interruptRuns(killTwice),
		interruptRuns(editSpecs),
		interruptRuns(pauseFeeds),
		interruptRuns(pruneFeeds),
		{name: "receiver_connection_dead", omit: omitUnlessHTTP2, adjustSpec: setSinkTimeout("2s"), play: forgetConnections},
		{name: "gateway_before_work", omit: omitUnlessWebhook, adjustSpec: doubtBadGateway, play: killApplication(diesBeforeWork)},
		{name: "gateway_after_work", omit: omitUnlessWebhook, adjustSpec: doubtBadGateway, play: killApplication(diesAfterWork)},
		{name: "etcd_full", resends: true, play: fillEtcd},
	})
}

// batchFaults are the faults in which messages can suffer from others in their batch, stream or connection.
var batchFaults = []*fault{
	{
		name: "sink_fails_large_batches", lossless: true, resends: true, play: failLargeBatches,
		omit: omitUnlessSink("only this sink can limit its batches", "http_batches"),
	},
	{
		name: "sink_fails_on_some", lossless: true, rejects: true, omit: omitUnlessDropping, play: failOnBadMessages,
		adjustSpec: func(f *feed) { dropEarly(f); setSinkTimeout("1m")(f) },
	},
	{
		name: "sink_denies", lossless: true, resends: true, rejects: true, play: denyPublishing,
		omit: omitUnlessSink("the other sinks answer each message", "nats_plain"),
	},
	{
		name: "ids_repeat", lossless: true, omit: omitUnlessSharingIDs, adjustSpec: shareIDs,
		play: func(s *stage) { s.sendPaced(outageMessages) },
	},
}
