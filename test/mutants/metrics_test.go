package mutants

// metricsMutants break the rules of metrics and metrics/rates.
var metricsMutants = []mutant{
	{
		rule: "A tail is bounded.", broken: "a tap keeps any number of bytes",
		edits: []edit{{"metrics/rates/tap.go", " || t.bytes >= maxTapBytes", ""}},
		in:    "metrics/rates", test: "TestTapIsBounded", output: `want 8 kept`,
	},
	{
		rule: "A stale view is reported.", broken: "a stale node exports cluster gauges",
		edits: []edit{{"metrics/stats.go", "if s.Stale != nil { //", "if false { //"}},
		test:  "TestGaugesOfAStaleView", output: `is exported`, in: "metrics",
	},
	{
		rule: "A scrape reports no outdated schedule.", broken: "a failed read keeps the previous result",
		edits: []edit{{"internal/node/scrape.go", "schedules, err == nil, time.Now()", "schedules, r.known || err == nil, time.Now()"}},
		test:  "TestScrapeOmitsSchedulesWithoutTheStore", output: `want nothing`, in: "drmtest",
	},
	{
		rule: "A node that is closed exports no metrics.", broken: "a closed node keeps exporting metrics",
		edits: []edit{{"metrics/export.go", "		e.from.Store(nil)\n", ""}},
		test:  "TestNodesShareARegisterer", output: `nodes are gathered`, in: "test/library",
	},
}
