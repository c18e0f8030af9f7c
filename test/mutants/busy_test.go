package mutants

// busyMutants break the rules by which a busy node keeps its leases and its memory limit.
var busyMutants = []mutant{
	{
		rule: "Messages don't starve renewals.", broken: "no caller waits",
		edits: []edit{{"internal/base/limit/pacer.go", "since >= timeSlice && t.isCongested(now)", "since < 0"}},
		in:    "internal/base/limit", test: "TestBusyRunsDelayNoOtherWork", output: `want at most`,
	},
	{
		rule: "A quiet run doesn't wait behind backlogs.", broken: "all callers share a queue",
		edits: []edit{{"internal/base/limit/pacer.go", "t.pass(ctx, since < roundLength)", "t.pass(ctx, true)"}},
		in:    "internal/base/limit", test: "TestBusyRunsDelayNoOtherWork", output: `step of a quiet run`,
	},
	{
		rule: "Handlers that call Err starve nothing.", broken: "Err never waits",
		edits: []edit{{"./resource.go", "r.pacer.Pace(r.run)", ""}},
		in:    "test/library", test: "TestBusyHandlersStarveNothing", output: `want at most`,
	},
	{
		rule: "Counting leaves time for the watch.", broken: "a slow count follows each input",
		edits: []edit{{"inspect.go", "changed || !l.isResting(l.countRestUntil, now)", "true"}},
		test:  "TestSlowCountsLeaveTimeForTheWatch", output: `left for other work`,
	},
	{
		rule: "An overloaded node claims little.", broken: "it bids for whole batches",
		edits: []edit{{"bid.go", "due, behind = due[:1], true", "behind = true"}},
		test:  "TestOverloadedNodeClaimsSlowly", output: `want one or two starts`,
	},
	{
		rule: "An overloaded node opens few connections.", broken: "an attempt that is past its login goes on",
		edits: []edit{{"resources/internal/pipeline/connector.go", "!isPaused && !cpu.IsOverloaded()", "!isPaused"}},
		in:    "resources/internal/pipeline", test: "TestOverloadHoldsBackOnlyFirstAttempts", output: `want five first attempts`,
	},
	{
		rule: "An overloaded node makes few first logins.", broken: "logins run ahead of the held connections",
		edits: []edit{{"resources/internal/tokens/tokens.go", "|| !cpu.IsOverloaded() {", "|| cpu != nil {"}},
		in:    "resources/internal/tokens", test: "TestOverloadHoldsFirstLoginsBack", output: `logins under overload`,
	},
	{
		rule: "A lack of CPU time is not blamed on etcd.", broken: "each timeout is an outage",
		edits: []edit{{"internal/node/logs/events.go", " && !o.shortage.ExplainDelay()", ""}},
		in:    "internal/node/logs", test: "TestOverloadIsNotBlamedOnEtcd", output: `blame only the CPU`,
	},
	{
		rule: "A slow sink shows once the node has CPU time.", broken: "its error stays hidden",
		edits: []edit{{"resources/internal/sink/outage.go", " || o.isHidden != b.waitsForCPU()", ""}},
		in:    "resources/internal/sink", test: "TestLackOfCPUIsNotBlamedOnTheSink", output: `want the state sink_blocked`,
	},
	{
		rule: "An overloaded node keeps its connections.", broken: "a late pong counts as silence",
		edits: []edit{{"internal/base/limit/cpu.go", "MaxOvertimes = 12", "MaxOvertimes = 0"}},
		in:    "resources/websocket", test: "TestOverloadExtendsTheReadDeadline", output: `want the late byte`,
	},
	{
		rule: "Buffers share a budget.", broken: "only their specs limit them",
		edits: []edit{{"internal/base/footprint/holding.go", "return charge == 0 ||", "return charge >= 0 ||"}},
		in:    "resources/internal/sink", test: "TestLargestBuffersAreFullFirst", output: `want a use between`,
	},
	{
		rule: "A feed waits before it reads.", broken: "one with nothing queued reads anyway",
		edits: []edit{{"resources/internal/sink/reading.go", "case isFirst && b.holding.FitsFirst(charge),", "case isFirst,"}},
		in:    "resources/internal/sink", test: "TestOutageStaysWithinTheBudget", output: `want at most the budget`,
	},
	{
		rule: "The sinks at one server share a part of the overdraft.", broken: "each has its own",
		edits: []edit{{"internal/base/footprint/overdraft.go", "if l.taken >= (quarters", "if i != 1 && l.taken >= (quarters"}},
		in:    "resources/internal/sink", test: "TestOutageStaysWithinTheBudget", output: `want at most the budget`,
	},
	{
		rule: "A feed that waits for memory keeps its socket's messages.", broken: "it counts as caught up",
		edits: []edit{{"resources/internal/sink/move.go", "backlog.Unread, b.waiters > 0 && b.heldCount == 0:", "backlog.Unread:"}},
		in:    "resources/internal/sink", test: "TestFeedThatWaitsBeforeItsFirstMessage", output: `want the feed to stay`,
	},
	{
		rule: "A feed that waits for its turn blames nobody.", broken: "each refusal counts as a blocked sink",
		edits: []edit{{"internal/base/footprint/overdraft.go", "l.blocked > 0", "true"}},
		in:    "resources/internal/sink", test: "TestHealthyFeedsTakeTurnsAtTheOverdraft", output: `want no error`,
	},
	{
		rule: "The sockets of a crowded node don't grow.", broken: "the kernel decides",
		edits: []edit{{"internal/base/footprint/socket.go", "tcp.FixCapacity(conn, true)", "tcp.FixCapacity(conn, false)"}},
		in:    "internal/base/footprint", test: "TestCrowdedSocketsDontGrow", output: `want growth only`,
	},
	{
		rule: "A feed whose sink works has room.", broken: "it gets only an equal share",
		edits: []edit{{"resources/internal/sink/budget.go", "return footprint.Working", "return footprint.Blocked"}},
		in:    "resources/internal/sink", test: "TestWorkingSinkDrawsOnTheReserve", output: `want no drop`,
	},
	{
		rule: "A message that waits for the sink is not kept parsed.", broken: "a websocket keeps its value",
		edits: []edit{{"resources/websocket/read.go", "\t\tm.values.Data = nil\n", ""}},
		in:    "resources/websocket", test: "TestLargeMessageWaitsUnparsed", output: `bytes kept`,
	},
	{
		rule: "Sockets count against the memory.", broken: "what they can take is ignored",
		edits: []edit{{"internal/base/footprint/limit.go", "limit-a.blocked", "limit"}},
		in:    "internal/base/footprint", test: "TestMemoryIsWhatTheSocketsLeaveOfTheLowerLimit", output: `sockets: want 300`,
	},
	{
		rule: "Rejected messages count against the budget.", broken: "probes ignore it",
		edits: []edit{{"resources/internal/sink/rejection.go", " && d.canAffordSuspects()", ""}},
		in:    "resources/internal/sink", test: "TestRejectedMessagesCountAgainstTheBudget", output: `want at most 20`,
	},
}
