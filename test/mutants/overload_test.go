package mutants

// overloadMutants break the rules by which overload only slows drm down.
var overloadMutants = []mutant{
	{
		rule: "Attempts in flight to a server are limited.", broken: "every attempt gets a turn",
		edits: []edit{{"internal/base/limit/servers.go", "g.findQueue() == nil && g.granted < g.window.Size()", "true"}},
		in:    "internal/base/limit", test: "TestSlowServerIsNotOverrun", output: `want only successes|want a queue`,
	},
	{
		rule: "A window follows its server's latency.", broken: "a slow server's window grows like a fast one's",
		edits: []edit{{"internal/base/limit/window.go", "w.ceiling = fit(min(t.Timeout, maxTimeout) * 3 / 4)", "w.growTo(maxGrowth * completed)"}},
		in:    "internal/base/limit", test: "TestSlowServerIsNotOverrun", output: `want only successes|want a queue`,
	},
	{
		rule: "An attempt doesn't time out in a queue that moves.", broken: "progress extends no timeout",
		edits: []edit{{"internal/base/limit/turn.go", "return t.findProgress().Add(length / 2)", "return time.Time{}"}},
		in:    "internal/base/limit", test: "TestSlowServerIsNotOverrun", output: `want only successes`,
	},
	{
		rule: "A burst may arrive in any order.", broken: "only earlier attempts extend a timeout",
		edits: []edit{{"internal/base/limit/turn.go", "first.progressAt = now", "t.progressAt = now"}},
		in:    "internal/base/limit", test: "TestAttemptsArriveInAnyOrder", output: `want a success`,
	},
	{
		rule: "An attempt that hangs times out.", broken: "later attempts extend a timeout",
		edits: []edit{{"internal/base/limit/turn.go", "-now.Sub(t.began) / 16", "-time.Hour"}},
		in:    "internal/base/limit", test: "TestLaterAnswersExtendNoTimeout", output: `want a timeout`,
	},
	{
		rule: "A distant server fails over in one round trip.", broken: "every idle window is forgotten",
		edits: []edit{{"internal/base/limit/servers.go", " && !g.window.retire()", ""}},
		in:    "internal/base/limit", test: "TestDistantServerIsRemembered", output: `failover: want`,
	},
	{
		rule: "A dead server is reported to all its resources.", broken: "waiters are never skipped",
		edits: []edit{{"internal/base/limit/servers.go", "g.skipWaiters()", ""}},
		in:    "internal/base/limit", test: "TestDeadServer", output: `want few timeouts`,
	},
	{
		rule: "Timeouts shrink a window.", broken: "a window never shrinks",
		edits: []edit{{"internal/base/limit/window.go", "w.size = min(w.size, max(size, minSize))", ""}},
		in:    "test/isolation", test: "TestVirtualTime/overloaded", output: `necessary attempts`,
	},
	{
		rule: "A timeout begins with its turn.", broken: "a wait counts toward the timeout",
		edits: []edit{{"internal/base/limit/servers.go", "resume := Pause(ctx)", "resume := func() {}"}},
		in:    "internal/base/limit", test: "TestWaitingForATurn", output: `late`,
	},
	{
		rule: "connect_limit holds after a stall.", broken: "delayed attempts are not spread again",
		edits: []edit{{"resources/internal/pipeline/attempt.go", "if err != nil || a.Limit.Rate ==", "if true || a.Limit.Rate =="}},
		in:    "resources/internal/pipeline", test: "TestConnectLimitHoldsAfterAStall", output: `attempts in a second`,
	},
	{
		rule: "Background refreshes go last.", broken: "a background refresh goes first",
		edits: []edit{{"resources/internal/tokens/tokens.go", "Deferred: inBackground}", "Deferred: !inBackground}"}},
		in:    "resources/internal/tokens", test: "TestLoginsTakeTurns", output: `before the background refreshes`,
	},
	{
		rule: "Token records are stored first.", broken: "a token record waits behind cursors",
		edits: []edit{{"internal/state/tokens.go", "s.replaceKey(ctx, rankTokens,", "s.replaceKey(ctx, rankRegular,"}},
		in:    "internal/state", test: "TestTokensGoFirst", output: `want the token stored`,
	},
	{
		rule: "Cursor writes share requests.", broken: "a lazy write is sent at once",
		edits: []edit{{"internal/state/run_state.go", "w.rank = rankLazy", "w.rank = rankRegular"}},
		in:    "internal/state", test: "TestWritesShareRequests", output: `lazy: want at most`,
	},
	{
		rule: "A read doesn't time out in a queue that moves.", broken: "a read's timeout counts from its arrival",
		edits: []edit{{"lease/read_batch.go", "max(queuedAt, cluster.Instant(s.readAnsweredAt.Load()))", "queuedAt"}},
		in:    "lease", test: "TestReadsTimeOutOnlyIfEtcdMakesNoProgress", output: `with progress true`,
	},
	{
		rule: "A queued read gets a whole timeout.", broken: "a read is sent with the rest of its timeout",
		edits: []edit{{"lease/read_batch.go", "	response, err := s.readUnbatched(ctx, ranges)", "	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout-Boottime().Sub(queuedAt))\n	defer cancel()\n	response, err := s.readUnbatched(ctx, ranges)"}},
		in:    "lease", test: "TestAQueuedReadGetsAWholeTimeout", output: `want the read to succeed`,
	},
	{
		rule: "A slow etcd keeps its watches.", broken: "a watch is restarted after a second, however slow etcd is",
		edits: []edit{{"lease/watch.go", "slowProbeFactor = 4", "slowProbeFactor = 0"}},
		in:    "lease", test: "TestFollowOutlastsASlowEtcd", output: `want no restart`,
	},
	{
		rule: "A refresh's wait for the CPU is not its caller's time.", broken: "a refresh forgets its caller's timeout",
		edits: []edit{{"resources/internal/tokens/tokens.go", "limit.Inherit(c.held, caller)", "c.held"}},
		in:    "resources/internal/tokens", test: "TestARefreshPausesItsCallersTimeout", output: `want a token after the wait`,
	},
	{
		rule: "Renewals never wait behind starts.", broken: "starts pass the CPU among themselves",
		edits: []edit{{"internal/base/limit/processor.go", "defer runtime.Gosched()", "_ = runtime.Gosched"}},
		in:    "internal/base/limit", test: "TestProcessorLetsOtherGoroutinesGoFirst", output: `starts between two turns`,
	},
	{
		rule: "Starts wait while renewals are at risk.", broken: "a late view applies no brake",
		edits: []edit{{"trust.go", "t.setBrake(now)", "t.setBrake(0)"}},
		test:  "TestStartsWaitWhileTheViewIsLate", output: `want a wait`,
	},
	{
		rule: "The loop gets the CPU while renewals are at risk.", broken: "a Processor ignores the brake",
		edits: []edit{{"internal/base/limit/processor.go", "if p.brake.isApplied() {", "if false {"}},
		in:    "internal/base/limit", test: "TestBrakeLeavesOneSlot", output: `want three steps in a row`,
	},
	{
		rule: "A wait for this node is not the server's fault.", broken: "a timeout expires during a pause",
		edits: []edit{{"internal/base/limit/timeout.go", "t.timer == nil || t.pauses > 0", "t.timer == nil"}},
		in:    "internal/base/limit", test: "TestPausedAttemptsDoNotBlameTheServer", output: `want only successes`,
	},
	{
		rule: "Scans leave time for the watch.", broken: "a slow scan follows each input",
		edits: []edit{{"status.go", "scanRestFactor, maxScanRest = 4,", "scanRestFactor, maxScanRest = 0,"}},
		test:  "TestSlowScansLeaveTimeForTheWatch", output: `want renewals`,
	},
	{
		rule: "A slow etcd fails no start.", broken: "its timeouts count like those of an outage",
		edits: []edit{{"internal/base/limit/repeat.go", "progress, repeats = now, 0", "progress = now"}},
		in:    "internal/base/limit", test: "TestTimeoutsOfASlowStoreAreRepeated", output: `slow: want`,
	},
	{
		rule: "A slow etcd costs no lease.", broken: "each probe has the request timeout",
		edits: []edit{{"lease/probe.go", "probe(s.awaitHeader)", "probe(s.readHeader)"}},
		in:    "lease", test: "TestFollowStaysFreshWhenProbesTimeOut", output: `waiting for a fresh batch`,
	},
	{
		rule: "Notices don't fill etcd's queue.", broken: "each notice has its own request",
		edits: []edit{{"resources/internal/notice/batch.go", "maxBatchesInFlight = 256, 1", "maxBatchesInFlight = 256, 1000"}},
		in:    "resources/internal/notice", test: "TestConcurrentNoticesShareRequests", output: `one sorted batch at a time`,
	},
	{
		rule: "A slow etcd gets fewer writes at a time.", broken: "four requests stay in flight",
		edits: []edit{{"internal/state/queue.go", "q.inFlight+q.withheld < maxInFlight", "q.inFlight < maxInFlight"}},
		in:    "internal/state", test: "TestASlowStoreGetsOneRequestAtATime", output: `want one request in flight`,
	},
	{
		rule: "Logins leave room for other writes.", broken: "probes fill each request",
		edits: []edit{{"internal/state/queue.go", "maxProbes = maxOps / 3", "maxProbes = maxOps"}},
		in:    "internal/state", test: "TestProbesLeaveRoomForOtherWrites", output: `want the cursor stored`,
	},
	{
		rule: "Waits for a slow etcd don't add to its load.", broken: "every wait is recorded",
		edits: []edit{{"internal/node/queued.go", "left = minQueuedReports", "left += minQueuedReports"}},
		in:    "internal/node", test: "TestFewWaitsAreRecordedInASlowStore", output: `want a few records`,
	},
	{
		rule: "Checks that compute take turns.", broken: "checkers are added although checks return",
		edits: []edit{{"check.go", "n > returnedBefore {", "n < returnedBefore {"}},
		test:  "TestManyChecksTakeTurns", output: `want no status|at a time`,
	},
	{
		rule: "A stall of the node doesn't make a spec invalid.", broken: "the timeout of a check follows the clock",
		edits: []edit{
			{"check.go", "	timer := checkTimer{batch: batch}\n", "	timer, counted := checkTimer{batch: batch}, time.Now()\n"},
			{"check.go", "ready = append(ready, timer.countTick(int(next.Load()))...)", `
				for ; counted.Before(time.Now()); counted = counted.Add(addCheckersInterval) {
					ready = append(ready, timer.countTick(int(next.Load()))...)
				}`},
		},
		test: "TestCheckTimeoutExcludesAStall", output: `a check of 4.9s beside a stall`,
	},
	{
		rule: "A slow sink is no failure.", broken: "each report of a slow sink counts as a failed retry",
		edits: []edit{{"resources/internal/notice/watcher.go", "isSlow := errors.Is(err, limit.ErrSlow)", "isSlow := errors.Is(nil, limit.ErrSlow)"}},
		in:    "resources/internal/notice", test: "TestNotices", output: `slow_sink`,
	},
	{
		rule: "A resource that waits says so.", broken: "a long wait is not recorded",
		edits: []edit{{"internal/node/queued.go", "q.reporter.SetQueued(key, run.epoch)", ""}},
		in:    "internal/node", test: "TestLongWaitIsRecorded", output: `want "pending waiting`,
	},
	{
		rule: "One caller can't fill a host's window.", broken: "no slots are kept for other callers",
		edits: []edit{{"resources/internal/httpclient/limiter.go", "size - size/4 - c.used", "size - c.used"}},
		in:    "resources/internal/httpclient", test: "TestOneCallerDoesNotFillTheWindow", output: `want a slot`,
	},
	{
		rule: "A poll writes little for one new item.", broken: "a segment is rewritten until it is full",
		edits: []edit{{"resources/httppoll/dedupe.go", "capacity = maxRewritten", "capacity = segmentCapacity"}},
		in:    "resources/httppoll", test: "TestOneNewItemWritesLittle", output: `want at most 600`,
	},
	{
		rule: "A search reads no keys of healthy resources.", broken: "the records are never listed",
		edits: []edit{{"internal/node/server/resources.go", "if isFirst && err == nil {", "if isFirst && err != nil {"}},
		in:    "internal/node/server", test: "TestSearchAmongManyResources", output: `reads of keys`,
	},
	{
		rule: "A new secret is hidden in a repeated text.", broken: "the last result is reused for ever",
		edits: []edit{{"internal/specs/secrets/secrets.go", "\tr.changes.Add(1)\n", ""}},
		in:    "internal/specs/secrets", test: "TestSetHidesARepeatedText", output: `want the token hidden`,
	},
}
