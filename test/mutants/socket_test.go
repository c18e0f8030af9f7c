package mutants

// Websockets: how fast a cluster may connect, and what is passed on with a session.
var socketMutants = []mutant{
	{
		rule: "A connect limit is the whole cluster's: the rate is divided.", broken: "each node takes all of it",
		edits: []edit{{"resources/budget.go", "limit.Rate.PerSecond()/nodes, float64", "limit.Rate.PerSecond(), float64"}},
		in:    "resources", test: "TestConnectLimit$", says: `connections in .* are allowed`, short: true,
	},
	{
		rule: "A connect limit is the whole cluster's: the burst is divided.", broken: "each node takes all of it",
		edits: []edit{{"resources/budget.go", "float64(limit.Burst)/nodes", "float64(limit.Burst)"}},
		in:    "resources", test: "TestConnectLimitOfATakeover", says: `connections in .* are allowed`,
	},
	{
		rule: "A process that follows another gives out no burst again.", broken: "a new bucket is full",
		edits: []edit{{"resources/budget.go", "&budget{at: b.began}", "&budget{at: b.began.Add(-time.Hour)}"}},
		in:    "resources", test: "TestConnectLimitOfARestart", says: `connections in .* are allowed`,
	},
	{
		rule: "A session is resumed as of the last message that the sink has.", broken: "it is kept as it is read",
		edits: []edit{{"resources/websocket/memory.go", "if seq <= m.delivered {", "if true {"}},
		in:    "resources/websocket", test: "TestAnotherNodeResumes", says: `asked for .*seq:5`,
	},
	{
		rule: "What was not resumed is told as a gap.", broken: "asking to resume counts as resumed",
		edits: []edit{{"resources/websocket/talk.go", "s.open, s.resumed = true, true", "s.open, s.resumed, s.gap = true, true, nil"}},
		in:    "resources/websocket", test: "TestSessionsThatEnd", says: `want a gap from`,
	},
	{
		rule: "While messages wait to be sent the connection is read.", broken: "they are waited for",
		edits: []edit{{"resources/websocket/write.go", "if s.open {", "if false {"}},
		in:    "resources/websocket", test: "TestReadsWhileSubscribing", says: `no pong before the last subscription`,
	},
	{
		rule: "Credentials go where the spec sends them.", broken: "they go where the server says",
		edits: []edit{{"resources/websocket/memory.go", "alien: siteOf(to) != m.site", "alien: false"}},
		in:    "resources/websocket", test: "TestResumeURLGetsNoCredentials", says: `got other.Bearer hush`,
	},
	{
		rule: "A message is acknowledged when the sink has it.", broken: "it is acknowledged when it is buffered",
		edits: []edit{{"resources/websocket/reply.go", " && b.items == 0:", ":"}},
		in:    "resources/websocket", test: "TestAckWaitsForAllItems", says: `got 1, want pong`,
	},
	{
		rule: "A dropped message is not acknowledged.", broken: "losses are ignored",
		edits: []edit{{"sink/buffer.go", "tracker.Lost(first, last)", "_ = tracker"}},
		in:    "resources/websocket", test: "TestNoAckForLostMessages", says: `got 1, want`,
	},
	{
		rule: "No acknowledgement is written without the claim.", broken: "a planned stop does not check the claim",
		edits: []edit{{"resources/websocket/link.go", ", l.grace != nil && l.grace.held.Err() != nil:", ":"}},
		in:    "resources/websocket", test: "TestGraceEndsWithTheClaim", says: `written without the claim`,
	},
	{
		rule: "A temporary failure keeps the cursor.", broken: "every failure falls back to the usual url",
		edits: []edit{{"resources/websocket/memory.go", "case why.isTemporary() || ", "case "}},
		in:    "resources/websocket", test: "TestCursorAfterRefusals", says: `connected with cursor ""`,
	},
	{
		rule: "What a server sends stays in the string that it fills.", broken: "it is not escaped",
		edits: []edit{{"resources/template.go", "return string(raw[1 : len(raw)-1])", "return text + string(raw[:0])"}},
		in:    "resources/websocket", test: "TestTemplates", says: `"admin":true,"y":""`,
	},
	{
		rule: "What comes on the old connection until the new one is greeted is handed on.", broken: "a greeting that came with the handshake is waited for",
		edits: []edit{{"resources/websocket/move.go", "s.stream.frames.begun || ", ""}},
		in:    "resources/websocket", test: "TestTheNextConnectionIsMadeFirst", says: `want event 2`,
	},
	{
		rule: "A message that was passed on once goes no further.", broken: "who has passed it on is not asked",
		edits: []edit{{"internal/server/send.go", `&& by == "":`, ":"}},
		in:    "internal/server", test: "TestSend", says: `as much as it can`,
	},
	{
		rule: "Nothing of a process that was killed reaches the server later.", broken: "the kernel sends what is left",
		edits: []edit{{"resources/websocket/link.go", "	l.setLinger(dropUnsent)\n", ""}},
		in:    "resources/websocket", test: "TestUnsentBytes", says: `killed: `,
	},
	{
		rule: "A gap that waits is told before its run ends.", broken: "closing forgets a gap that waits",
		edits: []edit{{"sink/buffer.go", "	b.start()\n	b.closed = true", "	b.closed = true"}},
		in:    "sink", test: "TestAGapThatMayWait", says: `after the end the sink has \[\]`,
	},
}
