package mutants

// eventsMutants break the rules of events.
var eventsMutants = []mutant{
	{
		rule: "Events deleted before they were read are reported as a gap.", broken: "deleted events are skipped silently",
		edits: []edit{{"internal/eventlog/subscription.go", "if e.deletedRev <= s.ignoreDeletedRev || e.deletedRev == 0 {", "if e.deletedRev >= s.ignoreDeletedRev || e.deletedRev == 0 {"}},
		in:    "internal/eventlog", test: "TestDeletedUnreadEventIsAGap", output: `want a gap from`,
	},
	{
		rule: "A compaction loses nothing: the keys are listed again.", broken: "events deleted meanwhile stay in the index",
		edits: []edit{{"internal/eventlog/log.go", "comparePath); !exists {", "comparePath); !exists && path == \"\" {"}},
		in:    "internal/eventlog", test: "TestACompactionLosesNothing", output: `want a gap at`,
	},
	{
		rule: "A compaction loses nothing: the keys are listed again.", broken: "events published meanwhile are omitted",
		edits: []edit{{"internal/eventlog/log.go", "	for _, r := range listed {\n		l.applyPut(r)\n", "	for _, r := range listed {\n		if l.rev == 0 {\n			l.applyPut(r)\n		}\n"}},
		in:    "internal/eventlog", test: "TestACompactionLosesNothing", output: `after \d+ events|timed out`,
	},
	{
		rule: "A key that is overwritten is another event.", broken: "an overwritten event keeps its id",
		edits: []edit{{"internal/eventlog/names.go", "	if created == rev {", "	if created <= rev {"}},
		in:    "internal/eventlog", test: "TestAnOverwrittenKeyIsAnotherEvent", output: `the second event is`,
	},
	{
		rule: "An event is published once under its id.", broken: "a duplicate event overwrites the first",
		edits: []edit{{"internal/eventlog/publish.go", "If: d.guards(), Path: d.path, Value: d.value", "Path: d.path, Value: d.value"}},
		in:    "internal/eventlog", test: "TestAnEventIsPublishedOnce", output: `another event|want`,
	},
	{
		rule: "An event is published once under its id.", broken: "an event gets the result of a reservation",
		edits: []edit{{"internal/eventlog/publish.go", "next += d.numOps()", "next++"}},
		in:    "internal/eventlog", test: "TestDuplicateAfterThePrecheck", output: `want its own id`,
	},
	{
		rule: "No two events have one ID.", broken: "another topic's event has it too",
		edits: []edit{{"internal/eventlog/publish.go", "	case string(found[2].Value) == d.topic:", "	case true:"}},
		in:    "internal/eventlog", test: "TestNoTwoEventsHaveOneID", output: `event 2`,
	},
	{
		rule: "No part of an event is lost in decoding.", broken: "a row with a member called data is opened",
		edits: []edit{{"internal/eventlog/encoding.go", "		if !slices.Contains(envelopeMembers, name) ||", "		if slices.Contains([]string(nil), name) ||"}},
		in:    "internal/eventlog", test: "TestAnyValueIsAnEvent", output: `customer`,
	},
}
