package mutants

// positionMutants break the rules by which a position passes no message that could still be delivered.
var positionMutants = []mutant{
	{
		rule: "A position passes a failed message only after a later one has worked.", broken: "a failed message is settled",
		edits: []edit{{"resources/internal/pipeline/feed.go", "f.holdPosition(reason)", ""}},
		in:    "resources/internal/pipeline", test: "TestFailedMessagesHoldThePosition", output: `is settled`,
	},
	{
		rule: "A session within max_age outlasts undeclared refusals.", broken: "three refusals end any session",
		edits: []edit{{"resources/websocket/resume_refusal.go", "age > time.Duration(rs.spec.MaxAge)", "age >= 0"}},
		in:    "resources/websocket", test: "TestYoungSessionOutlastsRefusals", output: `the sink got`,
	},
	{
		rule: "An edited subscription takes effect.", broken: "a session that skips subscribe outlasts its edit",
		edits: []edit{{"resources/websocket/resume_store.go", "if len(r.Send) > 0 ||", "if false ||"}},
		in:    "resources/websocket", test: "TestEditedSubscriptionEndsASessionThatSkipsIt", output: `want`,
	},
	{
		rule: "Credentials are no part of a position.", broken: "a token in the url selects the stream",
		edits: []edit{{"internal/control/request.go", "hashText(mask.Named(Canonical(encoded)))", "hashText(append(mask.Named(encoded), encoded...))"}},
		in:    "internal/control", test: "TestHashRequestIgnoresOnlyCredentials", output: `got the same hash: false`,
	},
	{
		rule: "A message's id names a change.", broken: "a state that returns has its old id",
		edits: []edit{{"resources/httppoll/lastlist.go", "s.window.base++", ""}},
		in:    "resources/httppoll", test: "TestItemsWithoutIDAreComparedWithTheLastList", output: `want one each`,
	},
	{
		rule: "An item's own id is its message's id.", broken: "every id gets a generation",
		edits: []edit{{"resources/httppoll/generation.go", "s.Dedupe.chooseTTL() < defaultTTL", "true"}},
		in:    "resources/httppoll", test: "TestOwnIDStays", output: `-g\d`,
	},
}
