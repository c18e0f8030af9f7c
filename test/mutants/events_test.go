package mutants

// eventsMutants break the rules of events.
var eventsMutants = []mutant{
	{
		rule: "Events deleted before they were read are reported as a gap.", broken: "deleted events are skipped silently",
		edits: []edit{{"events/feed.go", "if e.deletedRev <= f.ignoreDeletedRev || e.deletedRev == 0 {", "if e.deletedRev >= f.ignoreDeletedRev || e.deletedRev == 0 {"}},
		in:    "events", test: "TestDeletedUnreadEventIsAGap", output: `want a gap from`,
	},
	{
		rule: "A compaction loses nothing: the keys are listed again.", broken: "events deleted meanwhile stay in the index",
		edits: []edit{{"events/log.go", "			if !exists[path] {", "			if path == \"\" {"}},
		in:    "events", test: "TestACompactionLosesNothing", output: `want a gap at`,
	},
	{
		rule: "A compaction loses nothing: the keys are listed again.", broken: "events published meanwhile are omitted",
		edits: []edit{{"events/log.go", "	for _, r := range listed {\n		l.applyPut(r)\n", "	for _, r := range listed {\n		if l.rev == 0 {\n			l.applyPut(r)\n		}\n"}},
		in:    "events", test: "TestACompactionLosesNothing", output: `after \d+ events|timed out`,
	},
	{
		rule: "A key that is overwritten is another event.", broken: "an overwritten event keeps its id",
		edits: []edit{{"events/event.go", "	if created == rev {", "	if created <= rev {"}},
		in:    "events", test: "TestAnOverwrittenKeyIsAnotherEvent", output: `the second event is`,
	},
	{
		rule: "An event is published once under its id.", broken: "a duplicate event overwrites the first",
		edits: []edit{{"events/publish.go", "If: d.guards(), Path: d.path, Value: d.value", "Path: d.path, Value: d.value"}},
		in:    "events", test: "TestAnEventIsPublishedOnce", output: `another event|want`,
	},
	{
		rule: "An event is published once under its id.", broken: "an event gets the result of a reservation",
		edits: []edit{{"events/publish.go", "next += d.numOps()", "next++"}},
		in:    "events", test: "TestDuplicateAfterThePrecheck", output: `want its own id`,
	},
	{
		rule: "No two events have one ID.", broken: "another topic's event has it too",
		edits: []edit{{"events/publish.go", "	case string(found[2].Value) == d.topic:", "	case true:"}},
		in:    "events", test: "TestNoTwoEventsHaveOneID", output: `event 2`,
	},
	{
		rule: "No part of an event is lost in decoding.", broken: "a row with a member called data is opened",
		edits: []edit{{"events/encoding.go", "		if !slices.Contains(envelopeMembers, name) ||", "		if slices.Contains([]string(nil), name) ||"}},
		in:    "events", test: "TestAnyValueIsAnEvent", output: `customer`,
	},
}
