package mutants

// trimMutants break the rules of resources/trim.
var trimMutants = []mutant{
	{
		rule: "One slow webhook blocks no publisher.", broken: "publishers wait for the slowest",
		edits: []edit{{"resources/trim/gate.go", "active.fastest", "active.slowest"}},
		in:    "resources/trim", test: "TestATopicIsFullWhileNoWebhookKeepsUp", output: `no webhook keeps up|has the wrong state`,
	},
	{
		rule: "Events that a webhook has not consumed are retained.", broken: "topics named by globs count for nothing",
		edits: []edit{{"resources/trim/consumers.go", "for glob, other := range c.globs[topic[:end]] {", "for glob, other := range c.globs[topic[:end]+\"/\"] {"}},
		in:    "resources/trim", test: "TestPassedEventsAreDeletedAfterRetention", output: `there are the events`,
	},
	{
		rule: "No wall clock makes an event older.", broken: "marks have the time of the wall clock",
		edits: []edit{
			{"resources/trim/trim.go", "ageMarker{a.Counted, rev}", "ageMarker{cluster.Duration(time.Now().UnixNano()), rev}"},
			{"resources/trim/trim.go", "time.Duration(a.Counted-a.Marks[i].At) < age", "time.Since(time.Unix(0, int64(a.Marks[i].At))) < age"},
		},
		in: "resources/trim", test: "TestAWallClockMakesNothingOlder", output: `there are the events`,
	},
	{
		rule: "An event's age is never overestimated.", broken: "the age is taken from the wrong mark",
		edits: []edit{{"resources/trim/trim.go", "return a.Marks[n-1].Rev", "return a.Marks[min(n, len(a.Marks)-1)].Rev"}},
		in:    "resources/trim", test: "TestAgeIsNeverOverestimated", output: `is taken for`,
	},
	{
		rule: "Only the holder deletes.", broken: "deletions have no fence",
		edits: []edit{{"resources/trim/deletion.go", "{t.fence(), {Path: path, Rev: rev}}", "{{Path: path, Rev: rev}}"}},
		in:    "resources/trim", test: "TestAHolderThatWasReplacedDeletesNothing", output: `a holder that was replaced`,
	},
	{
		rule: "A key that has changed since the scan is not deleted.", broken: "deletions go by the key alone",
		edits: []edit{{"resources/trim/deletion.go", "{t.fence(), {Path: path, Rev: rev}}", "{t.fence()}"}},
		in:    "resources/trim", test: "TestEventOverwrittenAfterTheScanIsKept", output: `there are the events`,
	},
	{
		rule: "A resource that is put again keeps its state.", broken: "deletions are not guarded by its absence",
		edits: []edit{{"resources/trim/leftover.go", ", {Path: cluster.ResourcePath(k)}", ""}},
		in:    "resources/trim", test: "TestRecreatedResourceKeepsItsKeys", output: `kept`,
	},
	{
		rule: "A grace period continues under the next holder.", broken: "each holder starts the grace period again",
		edits: []edit{{"resources/trim/trim.go", "h.orphans = maps.Clone(h.savedOrphans)", "h.orphans = nil"}},
		in:    "resources/trim", test: "TestGraceAccumulatesAcrossHolders", output: `kept \["state`,
	},
	{
		rule: "A holder that crashes between rounds has saved its part of a grace period.", broken: "grace periods are saved only in rounds",
		edits: []edit{{"resources/trim/grace.go", "case <-tend:\n", "case <-tend:\n			continue\n"}},
		in:    "resources/trim", test: "TestGraceIsSavedBetweenRounds", output: `has saved nothing`,
	},
	{
		rule: "Each removal starts a full grace period.", broken: "changes of specs are ignored",
		edits: []edit{{"resources/trim/grace.go", "delete(t.orphans, digestName(rec.Path[len(specRoot):]))", "_ = rec"}},
		in:    "resources/trim", test: "TestSecondRemovalRestartsTheGrace", output: `kept \[\]`,
	},
	{
		rule: "A grace period starts again if its history is unknown.", broken: "compacted changes count as no changes",
		edits: []edit{{"resources/trim/grace.go", "		clear(t.orphans)\n", ""}},
		in:    "resources/trim", test: "TestSecondRemovalRestartsTheGrace", output: `kept \[\]`,
	},
	{
		rule: "A long sweep reads the changes of specs again.", broken: "a sweep reads them once",
		edits: []edit{{"resources/trim/leftover.go", "i > 0 && i%orphansPerCheck == 0", "i < 0"}},
		in:    "resources/trim", test: "TestRemovalDuringASweepRestartsTheGrace", output: `tokens are left`,
	},
	{
		rule: "Beyond max_events, consumed events are deleted first.", broken: "needed and passed events are deleted by age alone",
		edits: []edit{{"resources/trim/pass.go", " || c == delivered && e.Rev <= p.recentRev", ""}},
		in:    "resources/trim", test: "TestMaxEventsDeletesPassedThenOldestEvents", output: `want map\[passed`,
	},
	{
		rule: "The budget takes no admitted event that all working webhooks need.", broken: "admitted events count as bypassing",
		edits: []edit{{"resources/trim/pass.go", "!e.IsAdmitted ||", "e.Bytes > 0 ||"}},
		in:    "resources/trim", test: "TestLargestTopicsPay", output: `want the topics`,
	},
	{
		rule: "The largest topic pays first.", broken: "the oldest event goes first",
		edits: []edit{{"resources/trim/pass.go", "cmp.Compare(b.rank, a.rank)", "0"}},
		in:    "resources/trim", test: "TestLargestTopicsPay", output: `want the topics`,
	},
	{
		rule: "A flood takes nothing from small topics.", broken: "all spare events go before a publisher waits",
		edits: []edit{{"resources/trim/budget.go", "spare-limit/2", "spare"}},
		in:    "resources/trim", test: "TestLargestTopicsPay", output: `want the topics`,
	},
	{
		rule: "The budget counts bytes.", broken: "events may fill the quota",
		edits: []edit{{"resources/trim/budget.go", "logBytes-shortfall", "logBytes"}},
		in:    "resources/trim", test: "TestBudgetCountsBytes", output: `want the topics`,
	},
	{
		rule: "A shortfall of etcd is paid once.", broken: "each round until the compaction deletes it again",
		edits: []edit{{"resources/trim/pass.go", "!t.isShort || shortfall == 0", "shortfall >= 0"}},
		in:    "resources/trim", test: "TestBudgetCountsBytes", output: `want the topics`,
	},
	{
		rule: "Successive floods stay within twice the budget.", broken: "each gets a full share",
		edits: []edit{{"resources/trim/budget.go", "c.room-c.needed", "c.room"}},
		in:    "resources/trim", test: "TestSuccessiveFloodsStayBounded", output: `want at most`,
	},
	{
		rule: "Small topics keep their events when other data fills etcd.", broken: "all topics pay for the shortfall",
		edits: []edit{{"resources/trim/pass.go", "if isLargeTopic(p.space, smallBytes) {", "if smallBytes >= 0 {"}},
		in:    "resources/trim", test: "TestLargeTopicsCloseFirstWhenEtcdFillsUp", output: `want the topics`,
	},
	{
		rule: "Large topics close before etcd is full for all.", broken: "all topics close together",
		edits: []edit{{"resources/trim/budget.go", "case free < tenth/2:", "case free < 0:"}},
		in:    "resources/trim", test: "TestLargeTopicsCloseFirstWhenEtcdFillsUp", output: `want the full`,
	},
	{
		rule: "A glob subscriber forgets empty topics.", broken: "any subscriber keeps a topic",
		edits: []edit{{"internal/eventlog/log.go", "; !hasGlobs {", "; !hasGlobs || sub != nil {"}},
		in:    "internal/eventlog", test: "TestGlobSubscriptionForgetsEmptyTopics", output: `want no topics`,
	},
}
