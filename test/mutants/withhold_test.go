package mutants

// withholdMutants break the rule that no data reaches a destination whose spec doesn't select it.
var withholdMutants = []mutant{
	{
		rule: "A webhook sends only the events that its spec selects.", broken: "a retry doesn't check the spec",
		edits: []edit{{"resources/webhook/scope.go", "sc.spec.readSelected(sc.ctx, sc.source.Get, candidate{d.ref, d.match})", "sc.source.Get(sc.ctx, d.ref)"}},
		in:    "resources/webhook", test: "TestUnselectedEventsAreWithheld", output: `want only selected events`,
	},
	{
		rule: "A webhook sends only the events that its spec selects.", broken: "an error of the filter selects the event",
		edits: []edit{{"resources/webhook/spec_selection.go", "return newWithheldError(err.Error())", "return nil"}},
		in:    "resources/webhook", test: "TestFailedExpressions", output: `want a plan that sends 0 and withholds 2`,
	},
	{
		rule: "A webhook sends only the events that its spec selects.", broken: "the dead letters of another account are replayed",
		edits: []edit{{"resources/webhook/spec_selection.go", "if c.match == matchInherited {", "if false {"}},
		in:    "resources/webhook", test: "TestInheritedEventsAreSentOnlyByName", output: `want a plan that sends 0 and withholds 3`,
	},
}
