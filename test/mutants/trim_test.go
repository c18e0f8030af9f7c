//go:build e2e

package mutants

// trimMutants break the rules of resources/trim.
var trimMutants = []mutant{
	{
		rule: "One slow webhook blocks no publisher.", broken: "publishers wait for the slowest",
		edits: []edit{{"resources/trim/consumers.go", "return all.fastestActive, all.hasActive", "return all.slowest, true"}},
		in:    "resources/trim", test: "TestATopicIsFullWhileNoWebhookKeepsUp", output: `no webhook keeps up|has the wrong state`,
	},
	{
		rule: "Events that a webhook has not consumed are retained.", broken: "topics named by globs count for nothing",
		edits: []edit{{"resources/trim/consumers.go", "for glob, other := range c.globs {", "for glob, other := range map[string]progress(nil) {"}},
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
		edits: []edit{{"resources/trim/pass.go", "	case v.consumed:\n		p.consumed.Add(v)\n", ""}},
		in:    "resources/trim", test: "TestMaxEventsDeletesPassedThenOldestEvents", output: `want map\[passed`,
	},
}
