package mutants

// stopTimeoutMutants break Options.StopTimeout.
var stopTimeoutMutants = []mutant{
	{
		rule: "Peers wait for the holder's stop budget.", broken: "a peer goes by its own stop budget",
		edits: []edit{{"takeover.go", ">= time.Duration(p.Silence)", ">= l.term.timing.silence(l.cfg.Slack)"}},
		test:  "TestPeersHonourALongerStopBudget", says: overlap,
	},
	{
		rule: "A stop timeout doesn't shorten the tolerated outage.", broken: "the TTL ignores the stop budget",
		edits: []edit{{"internal/node/timing.go", "DefaultTTL), c.StopTimeout)", "DefaultTTL), time.Second)"}},
		in:    "drmtest", test: "TestStopTimeoutCoversSlowFunctions", says: `a short outage has stopped`,
	},
	{
		rule: "A lock's function has the stop timeout to return.", broken: "locks keep the default stop budget",
		edits: []edit{{"internal/node/node.go", " StopBudget: n.cfg.StopTimeout,", ""}},
		in:    "drmtest", test: "TestStopTimeoutCoversSlowFunctions", says: `stop budget of 1s|starts of the job`,
	},
}
