package mutants

// resourcesMutants break the rules of resources and resources/internal/expr.
var resourcesMutants = []mutant{
	{
		rule: "A gap whose start is unknown reports no start.", broken: "an estimate stands in for the start",
		edits: []edit{{"resources/internal/sink/gap_notice.go", "From: c.Complete,", "From: c.LastRun,"}},
		in:    "resources/redis", test: "TestGapOverAMove", output: `want no start`,
	},
	{
		rule: "No spec reads the node's own files.", broken: "a file is known by its name alone",
		edits: []edit{{"internal/specs/policy.go", "os.SameFile(protected, file)", "protected.Name() == file.Name()"}},
		in:    "internal/specs", test: "TestSpecsGetNoneOfTheNodesFiles", output: `as a secret: "DRM_PASSWORD=hush"`,
	},
	{
		rule: "No spec reads /proc, /sys or /dev.", broken: "links are not followed before a name is judged",
		edits: []edit{{"internal/specs/files.go", "if err := CheckFileName(resolved); err != nil {", "if err := CheckFileName(path); err != nil {"}, {"internal/specs/files.go", " || isOnPseudoFS(f)", ""}},
		in:    "internal/specs", test: "TestSpecsGetNoneOfTheNodesFiles", output: `as a secret`,
	},
	{
		rule: "A spec reads files only in the directories that the operator allows.", broken: "a link there may lead out",
		edits: []edit{
			{"internal/specs/files.go", "resolved, err := filepath.EvalSymlinks(path)", "resolved, err := path, error(nil)"},
			{"internal/specs/files.go", "os.O_RDONLY|safeOpenFlags", "os.O_RDONLY"},
		},
		in: "internal/specs", test: "TestFilesMustBeInASecretDir", output: `alias/out: "no"`,
	},
	{
		rule: "An event's values cannot escape their position in the url.", broken: "values in the path are not escaped",
		edits: []edit{{"resources/internal/placeholder/template.go", "return url.PathEscape(value),", "return value,"}},
		in:    "resources/webhook", test: "FuzzEventStaysInItsPlace", output: `gives https`,
	},
	{
		rule: "An event's values cannot escape their position in the url.", broken: "a value may be ..",
		edits: []edit{{"resources/internal/placeholder/template.go", " || value == \"..\"", ""}},
		in:    "resources/webhook", test: "TestEventThatDoesNotFitTheRequest", output: `want 4`,
	},
	{
		rule: "A context with a timeout still checks the trust deadline.", broken: "a limited context asks its own clock alone",
		edits: []edit{{"internal/base/limit/timeout.go", "cmp.Or(t.parent.Err(), t.Context.Err())", "cmp.Or(t.Context.Err())"}},
		in:    "resources/internal/fence", test: "TestWithTimeoutReportsTheParentError", output: `<nil>`,
	},
	{
		rule: "The guard checks the address of every dial.", broken: "the dialer does not ask it",
		edits: []edit{{"resources/internal/egress/guard.go", "if err := g.checkAddress(network, address, &n); err != nil {", "if err := error(nil); err != nil {"}},
		in:    "resources/webhook", test: "TestGuard", output: `verdict \d, .* want 0, excluded`,
	},
	{
		rule: "An expression always terminates.", broken: "loops cost nothing",
		edits: []edit{{"resources/internal/expr/cost.go", "charge(&n.Node, func(budget, any) int { return round * elementCost })", "_ = round"}},
		in:    "resources/internal/expr", test: "TestExpressionsEnd", output: `test timed out`,
	},
	{
		rule: "A connect limit applies to the whole cluster: the rate is divided.", broken: "each node gets the whole rate",
		edits: []edit{{"resources/internal/pacing/connect_limit.go", "lim.Rate.PerSecond()/nodes, float64", "lim.Rate.PerSecond(), float64"}},
		in:    "resources/internal/pacing", test: "TestConnectLimit$", output: `connections in .* are allowed`,
	},
	{
		rule: "A connect limit applies to the whole cluster: the burst is divided.", broken: "each node gets the whole burst",
		edits: []edit{{"resources/internal/pacing/connect_limit.go", "float64(lim.Burst)/nodes", "float64(lim.Burst)"}},
		in:    "resources/internal/pacing", test: "TestConnectLimitOfATakeover", output: `connections in .* are allowed`,
	},
	{
		rule: "A restarted process does not grant the burst again.", broken: "a new bucket is full",
		edits: []edit{{"resources/internal/pacing/connect_limit.go", "&tokenBucket{updatedAt: l.startedAt,", "&tokenBucket{updatedAt: l.startedAt.Add(-time.Hour),"}},
		in:    "resources/internal/pacing", test: "TestConnectLimitOfARestart", output: `connections in .* are allowed`,
	},
	{
		rule: "A server's data cannot escape the JSON string of its placeholder.", broken: "placeholder values are not escaped",
		edits: []edit{{"resources/internal/placeholder/template.go", "return string(raw[1 : len(raw)-1])", "return text + string(raw[:0])"}},
		in:    "resources/websocket", test: "TestTemplates", output: `"admin":true,"y":""`,
	},
	{
		rule: "An expression sees every member that it can depend on.", broken: "only named members are parsed",
		edits: []edit{{"resources/internal/expr/members.go", "uses.count > len(uses.members)", "false"}},
		in:    "resources/internal/expr", test: "TestNeededMembers", output: `data needs`,
	},
}
