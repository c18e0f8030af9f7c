package mutants

// trimMutants break the rules of resources/trim.
var trimMutants = []mutant{
	{
		rule: "A webhook that falls behind waits on its own.", broken: "publishers wait for the slowest",
		edits: []edit{{"resources/trim/pass.go", "return all.fastestActive, all.hasActive", "return all.slowest, true"}},
		in:    "resources/trim", test: "TestATopicIsFullWhileNoWebhookKeepsUp", says: `no webhook keeps up|what it should be`,
	},
	{
		rule: "What a webhook has not passed stays.", broken: "topics named by globs count for nothing",
		edits: []edit{{"resources/trim/pass.go", "for glob, other := range r.globs {", "for glob, other := range map[string]progress(nil) {"}},
		in:    "resources/trim", test: "TestWhatEverybodyHasPassedGoesAfterItsRetention", says: `there are the events`,
	},
	{
		rule: "No wall clock makes an event older.", broken: "marks have the time of the wall clock",
		edits: []edit{
			{"resources/trim/trim.go", "ageMarker{a.Counted, rev}", "ageMarker{cluster.Duration(time.Now().UnixNano()), rev}"},
			{"resources/trim/trim.go", "time.Duration(a.Counted-a.Marks[i].At) < age", "time.Since(time.Unix(0, int64(a.Marks[i].At))) < age"},
		},
		in: "resources/trim", test: "TestAWallClockMakesNothingOlder", says: `there are the events`,
	},
	{
		rule: "No event is taken for older than it is.", broken: "the mark after is taken",
		edits: []edit{{"resources/trim/trim.go", "return a.Marks[n-1].Rev", "return a.Marks[min(n, len(a.Marks)-1)].Rev"}},
		in:    "resources/trim", test: "TestNothingIsTakenForOlderThanItIs", says: `is taken for`,
	},
	{
		rule: "Only the holder deletes.", broken: "deletions have no fence",
		edits: []edit{{"resources/trim/pass.go", "{h.fence(), {Path: path, Rev: rev}}", "{{Path: path, Rev: rev}}"}},
		in:    "resources/trim", test: "TestAHolderThatWasReplacedDeletesNothing", says: `a holder that was replaced`,
	},
	{
		rule: "Only what was looked at is deleted.", broken: "deletions go by the key alone",
		edits: []edit{{"resources/trim/pass.go", "{h.fence(), {Path: path, Rev: rev}}", "{h.fence()}"}},
		in:    "resources/trim", test: "TestOnlyWhatWasLookedAtGoes", says: `there are the events`,
	},
	{
		rule: "A resource that is put again keeps what it had.", broken: "deletions are not guarded by its absence",
		edits: []edit{{"resources/trim/leftover.go", ", {Path: cluster.ResourcePath(k)}", ""}},
		in:    "resources/trim", test: "TestAResourceThatIsPutAgainKeepsWhatItHad", says: `kept`,
	},
	{
		rule: "Of too many, those go first that nobody needs.", broken: "what is needed and what is not go by age alone",
		edits: []edit{{"resources/trim/pass.go", "	case v.consumed:\n		p.consumed.Add(v)\n", ""}},
		in:    "resources/trim", test: "TestTooManyGoOldestFirstAndPassedOnesBeforeThose", says: `want map\[passed`,
	},
}
