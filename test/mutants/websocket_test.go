package mutants

// websocketMutants break the rules of resources/websocket.
var websocketMutants = []mutant{
	{
		rule: "Each spec is validated, even if it resembles a cached one.", broken: "the url of an alike spec is not checked",
		edits: []edit{{"resources/websocket/spec_cache.go", "p.spec.checkOwnURL(url) == nil", "true"}},
		in:    "resources/websocket", test: "TestSimilarSpecsAreValidatedSeparately", output: `alone it is`,
	},
	{
		rule: "Each spec is validated, even if it resembles a cached one.", broken: "every url on the same server is taken for good",
		edits: []edit{{"resources/websocket/spec_cache.go", " && len(bytes.TrimLeft(path, safeURLChars)) == 0", " && path != nil"}},
		in:    "resources/websocket", test: "TestSimilarSpecsAreValidatedSeparately", output: `alone it is`,
	},
	{
		rule: "A session is resumed as of the last message that the sink accepted.", broken: "the position is stored when a message is read",
		edits: []edit{{"resources/websocket/resume.go", "rs.pending.TakeSettled(rs.settled)", "rs.pending.TakeSettled(rs.settled + 99)"}},
		in:    "resources/websocket", test: "TestAnotherNodeResumes", output: `asked for .*seq:5`,
	},
	{
		rule: "A session that was not resumed causes a gap.", broken: "asking to resume counts as resumed",
		edits: []edit{{"resources/websocket/handshake.go", "\tif sendsResume {\n", "\tif sendsResume {\n\t\ts.gap = nil\n"}},
		in:    "resources/websocket", test: "TestSessionsThatEnd", output: `want a gap without from`,
	},
	{
		rule: "The connection is read while messages wait for send_rate.", broken: "reading waits for outgoing messages",
		edits: []edit{{"resources/websocket/write.go", "if s.established {", "if false {"}},
		in:    "resources/websocket", test: "TestReadsWhileSubscribing", output: `no pong before the last subscription`,
	},
	{
		rule: "Credentials go only to the origin that the spec names.", broken: "credentials follow a URL from the server",
		edits: []edit{{"resources/websocket/resume.go", "foreign: originOf(to) != rs.trustedOrigin", "foreign: false"}},
		in:    "resources/websocket", test: "TestResumeURLGetsNoCredentials", output: `got other.Bearer hush`,
	},
	{
		rule: "A message is acknowledged only after the sink has accepted it.", broken: "a message is acknowledged when it is buffered",
		edits: []edit{{"resources/websocket/reply.go", " && q.items == 0 && q.complete:", ":"}},
		in:    "resources/websocket", test: "TestAckWaitsForAllItems", output: `got 1, want pong`,
	},
	{
		rule: "No acknowledgement is written without the claim.", broken: "a planned stop does not check the claim",
		edits: []edit{{"resources/websocket/fence.go", ", c.held.Err() != nil:", ":"}},
		in:    "resources/websocket", test: "TestGraceEndsWithTheClaim", output: `written without the claim`,
	},
	{
		rule: "A temporary failure keeps the cursor.", broken: "every failure falls back to the usual url",
		edits: []edit{{"resources/websocket/resume_refusal.go", "case cause.IsTemporary() || ", "case "}},
		in:    "resources/websocket", test: "TestCursorAfterRefusals", output: `connected with cursor ""`,
	},
	{
		rule: "Messages on the old connection are delivered until the new one is greeted.", broken: "the old connection is not read",
		edits: []edit{{"resources/websocket/replace.go", "s.transport.limitReading(greetingTimeout)", "s.transport.limitReading(time.Nanosecond)"}},
		in:    "resources/websocket", test: "TestNewConnectionOpensBeforeTheOldCloses", output: `want event 2`,
	},
	{
		rule: "Unsent bytes of a killed process never reach the server.", broken: "the kernel sends the unsent bytes",
		edits: []edit{{"resources/websocket/fence.go", "	c.setLinger(dropUnsent)\n", ""}},
		in:    "resources/websocket", test: "TestUnsentBytes", output: `killed: `,
	},
	{
		rule: "A resume counts only with evidence.", broken: "a new session id counts as a position",
		edits: []edit{{"resources/websocket/evidence.go", "return t.Steady && !t.Moves", "return false"}},
		in:    "resources/websocket", test: "TestResumeNeedsEvidence/a_new", output: `want 1 (2 )?(3 )?gap`,
	},
	{
		rule: "A resume counts only with evidence.", broken: "a session id excuses a position that skips",
		edits: []edit{{"resources/websocket/evidence.go", " || v == discontinued && !e.overlaps)", ")"}},
		in:    "resources/websocket", test: "TestResumeNeedsEvidence", output: `want 1 2 gap 9`,
	},
	{
		rule: "Control rules see the values from before the message.", broken: "they see the captured ones",
		edits: []edit{{"resources/websocket/session.go", "return s.applyControlRules(*m)", "m.values.Resume = s.resume.values()\nreturn s.applyControlRules(*m)"}},
		in:    "resources/websocket", test: "TestResumeNeedsEvidence", output: `did not return`,
	},
	{
		rule: "The time for reading after a failed write starts with the next read.", broken: "the last read is limited from the failed write",
		edits: []edit{{"resources/websocket/fence.go", "c.readLimit = within", "c.readLimit, c.finalDeadline = within, new(time.Now().Add(within))"}},
		in:    "resources/websocket", test: "TestFatalCodeLongAfterAFailedWrite", output: `after 2 dials`,
	},
	{
		rule: "A gap lasts until the subscription works.", broken: "it ends when the subscription is written",
		edits: []edit{{"resources/websocket/gap.go", "time.Now().Add(pipeline.QuietWait)", "time.Now().Add(0*pipeline.QuietWait)"}},
		in:    "resources/websocket", test: "TestPlaceAndTimesOfGaps", output: `until_the_first_item`,
	},
	{
		rule: "A gap begins when the connection was last alive.", broken: "an interrupted read counts as a sign of life",
		edits: []edit{{"resources/internal/pipeline/watermark.go", "w.at = previous", "w.at = ended"}},
		in:    "resources/websocket", test: "TestStopAfterSilence", output: `want 2s`,
	},
	{
		rule: "A later resume doesn't close a gap that is certain.", broken: "every resume closes the open gap",
		edits: []edit{{"resources/websocket/evidence.go", "s.resumed && !s.gapIsCertain", "s.resumed"}},
		in:    "resources/websocket", test: "TestPlaceAndTimesOfGaps", output: `wrong_session`,
	},
	{
		rule: "A sparse cursor beyond max_age proves no resume.", broken: "its age is ignored",
		edits: []edit{{"resources/websocket/evidence.go", "if isOutdated &&", "if false && isOutdated &&"}},
		in:    "resources/websocket", test: "TestPlaceAndTimesOfGaps", output: `a_sparse_cursor_after_a_dead`,
	},
	{
		rule: "A stop gives an old cursor no new date.", broken: "every stop dates the cursor",
		edits: []edit{{"resources/websocket/resume_store.go", " && allSettled && rs.pending.IsEmpty()", ""}},
		in:    "resources/websocket", test: "TestStopHidesNoGapFromTheNextRun", output: `an_old_cursor`,
	},
	{
		rule: "Discarded messages that no resume brings back show as lost.", broken: "the next run ignores their number",
		edits: []edit{{"resources/websocket/resume.go", "rs.inGap = found.Discarded", ""}},
		in:    "resources/websocket", test: "TestStopReportsWhatNoResumeBringsBack", output: `an_old_cursor`,
	},
	{
		rule: "No stored session passes an open gap.", broken: "a new session is stored before its gap",
		edits: []edit{{"resources/websocket/gap.go", "position++", "_ = position"}},
		in:    "resources/websocket", test: "TestStopHidesNoGapFromTheNextRun", output: `a_new_session`,
	},
	{
		rule: "A snapshot follows the gap.", broken: "the gap waits for the first message",
		edits: []edit{{"resources/websocket/snapshot.go", "		s.endGap()\n", ""}},
		in:    "resources/websocket", test: "TestSnapshotHasItsPlace", output: `want the events \[gap`,
	},
}
