package mutants

// Monitoring warns before an outage.
var monitorMutants = []mutant{
	{
		rule: "The reported expiry is that of the next connection's certificate.", broken: "a renewal goes unnoticed",
		edits: []edit{{"lease/expiry.go", "if err != nil {", "if _ = err; true {"}},
		in:    "lease", test: "TestCertificateExpiryFollowsTheFiles", says: `renewed in place`,
	},
	{
		rule: "Every crash of a node is counted.", broken: "a node that dies with its supervisor is not",
		edits: []edit{{"internal/history/crashes.go", "e.What == Lost && ", "e.What == Died && "}},
		in:    "internal/history", test: "TestRecentCrashes", says: `want 3 of b`,
	},
}
