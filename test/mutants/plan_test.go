package mutants

// planMutants break rules of the plan. The result is still safe, but wasteful or uneven.
var planMutants = []mutant{
	{
		rule: "A resource that a leaving node handed off returns to it first.", broken: "the longest held goes first",
		edits: []edit{{"moveorder.go", "if isAwaited && ", "if false && isAwaited && "}, {"moveorder.go", "if of.isGuest {", "if false {"}},
		test:  "TestRollingRestart", output: `has moved \d times`,
	},
	{
		rule: "A resource that has moved twice stays where it is.", broken: "a resource that moves again gets a new origin",
		edits: []edit{{"hold.go", "if l.isEvacuating() && l.view.peer(h.initialClaim.Origin) == nil {", "if l.isEvacuating() {"}},
		test:  "TestRollingRestart", output: `has moved \d times`,
	},
	{
		rule: "Each zone gets its share of the rounding remainder.", broken: "the rounding remainder goes where it causes the fewest moves",
		edits: []edit{{"plan.go", "	if a, b := l.urgency(lackA), l.urgency(lackB); a != b {\n		return a > b\n	}\n", ""}},
		test:  "TestZonesGetTheirShares", output: `a zone of \d+ nodes out of`,
	},
	{
		rule: "All nodes plan by the newest version that they share.", broken: "nodes plan by the newest version of any node",
		edits: []edit{{"plan.go", "if n >= most {", "if n >= most || n > 0 {"}},
		test:  "TestPlanAmongMany", output: `of bids were lost`,
	},
	{
		rule: "Nodes with the most of the labels preferred come first.", broken: "preferred labels are ignored",
		edits: []edit{{"plan.go", "n := p.countLabels(c.prefers)", "n := 0"}},
		test:  "TestScenarios/prefers", output: `the plan differs from`,
	},
	{
		rule: "A rolling restart moves nothing more than twice.", broken: "rounding doesn't know whose resources are away",
		edits: []edit{{"plan.go", "sh.home > floor == atHome", "false == atHome"}},
		test:  "TestRoundingRemainderReturnsToItsOrigin", output: `is to get back 100`,
	},
}
