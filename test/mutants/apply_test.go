package mutants

// drm apply never deletes because it misread.
var applyMutants = []mutant{
	{
		rule: "Nothing is pruned while the files name a kind that no node runs.", broken: "the prune goes ahead",
		edits: []edit{{"internal/control/apply_plan.go", "case len(p.unserved) > 0:", "case len(p.unserved) > 9:"}},
		in:    "cmd/drm", test: "TestApplyPrunesNothingInDoubt", says: `websocket/a removed`,
	},
	{
		rule: "Apply prunes only after every write has succeeded.", broken: "removals share a transaction with writes",
		edits: []edit{{"internal/control/apply.go", " || (change.New == nil) != (changes[0].New == nil)", ""}},
		in:    "internal/control", test: "TestApplyLosesNobodysChange", says: `pruned after a failed write`,
	},
}
