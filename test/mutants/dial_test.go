package mutants

// dialMutants break the rules by which resources connect to their servers.
var dialMutants = []mutant{
	{
		rule: "A connect timeout begins after the DNS lookup.", broken: "the lookup uses up the timeout",
		edits: []edit{{"internal/base/limit/dial.go", "t.addOwnPauses(n)", "t.addOwnPauses(0)"}},
		in:    "kinds", test: "TestDeadNameServer", output: `want no timeout`,
	},
	{
		rule: "A request is sent at most once.", broken: "a stream that GOAWAY has accepted is repeated with HTTP/1.1",
		edits: []edit{{"resources/internal/httpclient/downgrade.go", "refused = reset.Code ==", "refused = goAway || reset.Code =="}},
		in:    "resources/webhook", test: "TestHTTP1Required", output: `want 3`,
	},
}
