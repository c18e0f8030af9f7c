package mutants

// isolationMutants break the rules by which one resource's trouble stays its own.
var isolationMutants = []mutant{
	{
		rule: "A slow server delays no other.", broken: "all servers share one window",
		edits: []edit{{"internal/base/limit/servers.go", "gateKey{server, ", "gateKey{server[:0], "}},
		in:    "test/isolation", test: "TestVirtualTime/overloaded", output: `new accounts: want`,
	},
	{
		rule: "A slow but parallel server gets all requests.", broken: "a window never grows",
		edits: []edit{{"internal/base/limit/window.go", "w.size = max(w.size, min(size, w.maximum))", ""}},
		in:    "test/isolation", test: "TestVirtualTime/slow", output: `requests in flight`,
	},
	{
		rule: "An attempt that hangs keeps nobody waiting.", broken: "a hanging attempt keeps its place",
		edits: []edit{{"internal/base/limit/window.go", "t.losePlace()", ""}},
		in:    "test/isolation", test: "TestVirtualTime/hanging_(request|sink)", output: `want (progress|no failure)`,
	},
	{
		rule: "A full window admits a healthy account.", broken: "a silent server gets no probe",
		edits: []edit{{"internal/base/limit/window.go", "return probe", "return false"}},
		in:    "test/isolation", test: "TestVirtualTime/hanging_login", output: `want progress`,
	},
	{
		rule: "Retries delay only each other.", broken: "retries share the window of the healthy",
		edits: []edit{{"internal/base/limit/servers.go", "server, rank > 0,", "server, false,"}},
		in:    "internal/base/limit", test: "TestRetriesDelayOnlyEachOther", output: `without a wait`,
	},
	{
		rule: "A 429 concerns its account.", broken: "all resources are one account",
		edits: []edit{{"internal/specs/secrets/account.go", "return *s.credentials", "return \"\""}},
		in:    "test/isolation", test: "TestVirtualTime/throttled-websockets", output: `want no failure`,
	},
	{
		rule: "A limit on the address is not hammered.", broken: "a host is never paused",
		edits: []edit{{"internal/base/limit/cooldowns.go", "refusalsToPause = 3", "refusalsToPause = 1e6"}},
		in:    "resources/internal/pipeline", test: "TestRefusalsInARowPauseTheHost", output: `at first: want`,
	},
	{
		rule: "A blocked sink holds back only its own feeds.", broken: "all sinks are one",
		edits: []edit{{"resources/internal/sink/buffer.go", "Sink: to.name,", "Sink: 0 * to.name,"}},
		in:    "resources/internal/sink", test: "TestOutageStaysWithinTheBudget", output: `want a feed at another sink not to wait`,
	},
}
