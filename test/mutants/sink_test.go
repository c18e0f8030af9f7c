package mutants

// sinkMutants break the rules of sink and resources/internal/pipeline.
var sinkMutants = []mutant{
	{
		rule: "A message without a value for its name does not wait.", broken: "it waits like a rejected one",
		edits: []edit{{"resources/internal/sink/delivery.go", "len(names) == 0 || b.rep", "true || b.rep"}},
		in:    "resources/internal/sink", test: "TestNamelessMessage", output: `published to`,
	},
	{
		rule: "A value in a subject is one token.", broken: "dots and wildcards are kept",
		edits: []edit{{"resources/internal/sink/nats.go", "% .*>$", "% "}},
		in:    "resources/internal/sink", test: "TestNameFromMessage", output: `becomes`,
	},
	{
		rule: "ASKING is sent only for a key that has moved.", broken: "it covers the other streams of the batch",
		edits: []edit{{"resources/internal/sink/redis.go", "t.asking && !t.name.varies()", "t.asking"}},
		in:    "resources/internal/sink", test: "TestRedisClusterStreamsFromMessages", output: `stream .* has`,
	},
	{
		rule: "A slow sink does not block other resources on a shared connection.", broken: "the connection waits for room",
		edits: []edit{{"resources/internal/sink/room.go", "case b.spec.OnFull == FullBlock:", "case true:"}},
		in:    "resources/redis", test: "TestSlowSinkDrops", output: `timed out`,
	},
	{
		rule: "Messages dropped at the end of a run lie within the next run's gap.", broken: "the gap begins at the end",
		edits: []edit{{"resources/internal/sink/stop.go", "times.Earlier(*completeUntil, left.Since)", "*completeUntil"}},
		in:    "resources/internal/sink", test: "TestUnflushedMessagesAreReportedAsAGap", output: `complete until`,
	},
	{
		rule: "A panic in a callback is an error.", broken: "Receive may panic",
		edits: []edit{{"resources/internal/sink/receive.go", `callback.Call("Receive", func() error { return t(ctx, m) })`, `errors.Join(t(ctx, m), callback.Call("", func() error { return nil }))`}},
		test:  "TestReceiveThatPanicsOrRefuses", output: `panic: a bug`, in: "kinds",
	},
	{
		rule: "A permanent error of Receive refuses the message.", broken: "the message comes again",
		edits: []edit{{"resources/internal/sink/receive.go", "if cluster.IsPermanent(err) {", "if false {"}},
		test:  "TestReceiveThatPanicsOrRefuses", output: `poison poison`, in: "kinds",
	},
	{
		rule: "Nothing is sent after the trust deadline.", broken: "a batch for NATS is sent to its end",
		edits: []edit{{"resources/internal/sink/nats.go", "results[i] = fence.Cause(ctx)", "results[i] = nil"}},
		in:    "resources/internal/sink", test: "TestNATSTrustEndsDuringABatch", output: `messages were published`,
	},
	{
		rule: "A dropped message is not acknowledged.", broken: "losses are ignored",
		edits: []edit{
			{"resources/internal/sink/delivery.go", "b.owner.Lost(b.seq+1, b.seq+e.gap.seqCount)", ""},
			{"resources/internal/sink/rejection.go", "d.owner.Lost(m.Seq, m.Seq)", ""},
		},
		in: "resources/websocket", test: "TestNoAckForLostMessages", output: `got 1, want`,
	},
	{
		rule: "A delayed gap is delivered before its run ends.", broken: "closing forgets a gap that waits",
		edits: []edit{{"resources/internal/sink/stop.go", "	b.startDelivery()\n	b.closed = true", "	b.closed = true"}},
		in:    "resources/internal/sink", test: "TestWaitingGapIsDeliveredAtTheEnd", output: `after the end the sink has \[\]`,
	},
	{
		rule: "A sink that rejects everything loses nothing.", broken: "rejected messages are dropped at once",
		edits: []edit{{"resources/internal/sink/sink.go", "return s.spec.OnError == errorBlock && !s.callsProgram()", "return false"}},
		in:    "resources/internal/sink", test: "TestRejections", output: `are lost`,
	},
	{
		rule: "A sink that rejects everything loses nothing.", broken: "an accepted gap counts as proof",
		edits: []edit{{"resources/internal/sink/rejection.go", "!found && !isGap(m)", "!found"}},
		in:    "resources/internal/sink", test: "TestRejections", output: `a_gap_proves_nothing`,
	},
	{
		rule: "A rejected message is not settled while it waits.", broken: "the source may forget it",
		edits: []edit{{"resources/internal/sink/rejection.go", "case len(d.rejected) > 0:", "case false:"}},
		in:    "resources/internal/sink", test: "TestSourceWaitsForABrokenSink", output: `read, [1-9]\d* settled`,
	},
	{
		rule: "A hanging sink shows before a crash can hide its messages.", broken: "waiting is not reported",
		edits: []edit{{"resources/internal/sink/condition.go", "case b.lagging:", "case false:"}},
		in:    "resources/internal/sink", test: "TestWaitingMessagesAreReported", output: `want sink_blocked`,
	},
	{
		rule: "A gap never looks like data.", broken: "a raw gap has no type",
		edits: []edit{{"resources/internal/sink/gap.go", "if !isGap(m) {", "if true {"}},
		in:    "resources/internal/sink", test: "TestRawGapIsMarked", output: `want only the second`,
	},
	{
		rule: "A loss that drm decides stays in the status.", broken: "it is not recorded",
		edits: []edit{{"resources/internal/pipeline/feed.go", "f.recordLoss(n, cause)", "_ = cause"}},
		in:    "resources/internal/pipeline", test: "TestLossStaysInTheStatus", output: `lost 2 messages`,
	},
	{
		rule: "Different items get different ids.", broken: "a shared id is kept",
		edits: []edit{{"resources/internal/pipeline/id.go", "hash(first) != hash(int(n))", "first < 0"}},
		in:    "resources/internal/pipeline", test: "TestRules", output: `a_shared_id`,
	},
	{
		rule: "Only rejected credentials are auth_failed.", broken: "a 404 is",
		edits: []edit{{"resources/internal/pipeline/failure.go", "case denied:", "case r.Status/100 == 4:"}},
		in:    "resources/internal/pipeline", test: "TestOnlyRejectedCredentialsAreAuthFailed", output: `404: state auth_failed`,
	},
	{
		rule: "Nothing is sent after the trust deadline.", broken: "a shared write is not fenced",
		edits: []edit{{"resources/internal/sink/group.go", "fence.Cause(e.ctx) == nil", "!fence.Ended(e.ctx)"}},
		in:    "resources/internal/sink", test: "TestSharedWriteIsFenced", output: `b1;c1;`,
	},
	{
		rule: "A shared write keeps each feed's order.", broken: "a delivery overtakes the lone message",
		edits: []edit{{"resources/internal/sink/delivery.go", "d.awaitLone(ctx)", ""}},
		in:    "resources/internal/sink", test: "TestSlowFeedsShareAWriteInOrder", output: `the writes are`,
	},
	{
		rule: "A shared write is bounded.", broken: "it takes the whole queue",
		edits: []edit{{"resources/internal/sink/group.go", "size > maxGroupBytes", "size < 0"}},
		in:    "resources/internal/sink", test: "TestSharedWriteIsBounded", output: `the writes are`,
	},
	{
		rule: "A lone message is settled only when the sink has it.", broken: "half a line counts",
		edits: []edit{{"resources/internal/sink/stdout.go", "starts[n+1] <= written", "starts[n] <= written"}},
		in:    "resources/internal/sink", test: "TestBrokenSharedWriteIsCompleted", output: `with 1 settled`,
	},
	{
		rule: "A lone message is settled only when the sink has it.", broken: "an error of Redis counts",
		edits: []edit{{"resources/internal/sink/redis_conn.go", "e.finish(p.checkResult(replies[i]))", "e.finish(nil)"}},
		in:    "resources/internal/sink", test: "TestRedisLoneMessages", output: `the stream refused has`,
	},
	{
		rule: "A hanging sink shows before a crash can hide its messages.", broken: "a lone message waits unseen",
		edits: []edit{{"resources/internal/sink/lone.go", "b.lagging || b.lone == l", "b.lagging"}},
		in:    "resources/internal/sink", test: "TestBlockedSharedWriteIsReported", output: `want sink_blocked`,
	},
	{
		rule: "A slow source does not block other resources on a shared sink.", broken: "the group writes acknowledgements",
		edits: []edit{{"resources/internal/sink/lone.go", "b.owner.MayBlock()", "b.owner == nil"}},
		in:    "resources/internal/sink", test: "TestBlockedAcknowledgementDelaysNoOtherFeed", output: `with 0 settled`,
	},
	{
		rule: "A shared write keeps the streams of its feeds apart.", broken: "every message goes to the first feed's stream",
		edits: []edit{{"resources/internal/sink/redis_conn.go", "t := e.target.(*redisTarget)", "t := entries[0].target.(*redisTarget)"}},
		in:    "resources/internal/sink", test: "TestRedisSharedWriteKeepsStreamsApart", output: `the stream \w has`,
	},
	{
		rule: "Each hole has a gap in its place.", broken: "one gap stands for all rejected messages of a batch",
		edits: []edit{{"resources/internal/sink/rejection.go", ".firstSeq == messages[n-1].Seq+1", ".firstSeq > 0"}},
		in:    "resources/internal/sink", test: "TestEachHoleHasItsGap", output: `want 3 and 5`,
	},
	{
		rule: "A gap precedes the message after its hole.", broken: "an owed gap follows the next batch",
		edits: []edit{{"resources/internal/sink/rejection.go", "if !d.Sink.keepsRejected() { // a gap", "if false { // a gap"}},
		in:    "resources/internal/sink", test: "TestRejections", output: `the_gap_goes_first`,
	},
	{
		rule: "The events of one call keep their order.", broken: "events are written after an alarm has refused earlier ones",
		edits: []edit{{"internal/eventlog/publish.go", "if alarm != nil {", "if false {"}},
		in:    "internal/eventlog", test: "TestEndOfAnAlarmKeepsTheOrder", output: `want the alarm`,
	},
	{
		rule: "A bad message takes no others with it.", broken: "the whole batch is given up",
		edits: []edit{{"resources/internal/sink/retry.go", "case t.giveUpAt.IsZero(), !t.suspected && !t.failedAlone:", "case true:"}},
		in:    "resources/internal/sink", test: "TestBadMessagesAreIsolated", output: `want all others`,
	},
	{
		rule: "A sink that is down gets no additional requests.", broken: "the probes replace no retries",
		edits: []edit{{"resources/internal/sink/retry.go", "skippedRetries = 3", "skippedRetries = 0"}},
		in:    "resources/internal/sink", test: "TestFailingSinkGetsNoMoreRequests", output: `want at most 10`,
	},
	{
		rule: "Batches grow again after successes.", broken: "the batch limit never doubles",
		edits: []edit{{"resources/internal/sink/batch_limit.go", "min(2*l.size, l.most)", "l.size"}},
		in:    "resources/internal/sink", test: "TestBatchesShrinkAndGrow", output: `want batch.max`,
	},
	{
		rule: "Random failures leave batches large.", broken: "the batch limit stays low after a passing failure",
		edits: []edit{{"resources/internal/sink/retry.go", "if t.failedAlone {", "if false {"}},
		in:    "resources/internal/sink", test: "TestRandomFailuresKeepBatchesLarge", output: `want at most 600`,
	},
	{
		rule: "A receiver of pairs loses nothing to a smaller batch.", broken: "half a pair counts as rejected",
		edits: []edit{{"resources/internal/sink/retry.go", "case t.splitOff:", "case false:"}},
		in:    "resources/internal/sink", test: "TestPairsStayTogether", output: `want all but four`,
	},
	{
		rule: "A stop counts no accepted message as lost.", broken: "a partly accepted batch is lost whole",
		edits: []edit{{"resources/internal/sink/leftover.go", "int(d.heldCount)-d.accepted", "int(d.heldCount)"}},
		in:    "resources/internal/sink", test: "TestStopInTheMiddleOfABatch", output: `want 7 and 3`,
	},
	{
		rule: "A batch stays whole while the sink is away.", broken: "a 503 splits the batch",
		edits: []edit{{"resources/internal/sink/http.go", "if failed.isUnavailable() {", "if false {"}},
		in:    "resources/internal/sink", test: "TestWhichHTTPFailuresSplitABatch", output: `want 8`,
	},
	{
		rule: "Equal ids on different subjects are no duplicates.", broken: "the subject is not in the id",
		edits: []edit{{"resources/internal/sink/nats.go", "id += \" \" + subject", "id += \"\""}},
		in:    "resources/internal/sink", test: "TestOneIDOnTwoSubjects", output: `want 2 messages`,
	},
	{
		rule: "A denied message never counts as delivered.", broken: "the error callback is not awaited",
		edits: []edit{{"resources/internal/natsconn/denial.go", "case known:", "case known || last != nil:"}},
		in:    "resources/internal/sink", test: "TestPlainNATSDeniesManySinks", output: `want only the second`,
	},
	{
		rule: "A blocked write counts towards a trial.", broken: "a blocked write is only slow",
		edits: []edit{{"resources/internal/sink/stdout.go", "if s.writer.isBlocked() {", "if false {"}},
		in:    "resources/internal/sink", test: "TestBlockedOutputAsksForATrial", output: `want a blocked write`,
	},
	{
		rule: "An answer counts towards no trial.", broken: "every HTTP failure is unanswered",
		edits: []edit{{"resources/internal/sink/http.go", "!errors.As(err, new(*httpclient.Error)) || ", ""}},
		in:    "resources/internal/sink", test: "TestWhichAttemptsAreUnanswered", output: `want false`,
	},
	{
		rule: "A retry ends the backoff of a sink.", broken: "the delay goes on after a retry",
		edits: []edit{{"resources/internal/sink/retry.go", "(*end)()", "_ = end"}},
		in:    "resources/internal/sink", test: "TestRetryKeepsTheBuffer", output: `want 5`,
	},
}
