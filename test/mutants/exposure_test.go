package mutants

// exposureMutants break the defaults under which nothing leaks, and no stranger gets in.
var exposureMutants = []mutant{
	{
		rule: "Without access control, only local clients are served.", broken: "the client's address alone decides",
		edits: []edit{{"internal/node/server/access.go", "return isLocalAddr(to) && (", "return to != nil && ("}},
		in:    "internal/node/server", test: "TestWithoutAccessControlOnlyLocalClientsAreServed", output: `was served: true, want false`,
	},
	{
		rule: "Only the valid lines of the access file count.", broken: "an invalid file keeps the previous lines",
		edits: []edit{{"internal/node/server/access_file.go", "last = accessState{entries, err}", "if err != nil {\nentries = last.entries\n}\nlast = accessState{entries, err}"}},
		in:    "internal/node/server", test: "TestOnlyTheValidLinesOfTheAccessFileCount", output: `401`,
	},
	{
		rule: "A port with TLS serves only health checks in plaintext.", broken: "it serves every route",
		edits: []edit{{"internal/node/server/authorize.go", "s.Access.Secure() && r.TLS == nil {", "false {"}},
		in:    "internal/node/server", test: "TestPlaintextIsRejected", output: `a token in clear: 201`,
	},
	{
		rule: "Specs and last lines are shown only with put, or locally.", broken: "read is enough",
		edits: []edit{{"internal/node/server/authorize.go", "err == nil && !s.Access.RequiresAuthentication(), mayPut", "err == nil, mayPut"}},
		in:    "internal/node/server", test: "TestWhoSeesSpecsAndLastLines", output: `without put.*the last line: false`,
	},
	{
		rule: "A command's last line is apart from its error.", broken: "a status of 0.7 keeps both together",
		edits: []edit{{"status.go", "s.Error, s.LastLine = SplitLegacyError(s.Error)", "_ = s"}},
		test:  "TestStatusHasItsLastLineApart", output: `and the line ""`,
	},
	{
		rule: "The history has no last lines.", broken: "those of a node of 0.7 are adopted",
		edits: []edit{{"internal/control/history/follow.go", "why, _ := cluster.SplitLegacyError(imported.Why)", "why := imported.Why"}},
		in:    "internal/control/history", test: "TestFetchedHistoryHasNoLastLines", output: `want the error without its last line`,
	},
	{
		rule: "Specs read only the files that the node allows.", broken: "no directory means every directory",
		edits: []edit{{"internal/specs/policy.go", "if slices.ContainsFunc(p.dirs, isBelow) {", "if len(p.dirs) == 0 || slices.ContainsFunc(p.dirs, isBelow) {"}},
		in:    "internal/specs", test: "TestRefusedFileNamesTheDirectoryToAdd", output: `secret-dir`,
	},
	{
		rule: "Specs read only the variables that the node allows.", broken: "any pattern allows every variable",
		edits: []edit{{"internal/specs/policy.go", "name); matches {", "name); matches || true {"}},
		in:    "internal/specs", test: "TestVariablesMustBeListed", output: `specs read "DATABASE_URL`,
	},
	{
		rule: "The egress guard refuses every node's API.", broken: "it doesn't learn of a node that joins",
		edits: []edit{{"resources/addresses.go", "!slices.Equal(apis, a.covered)", "a.covered == nil"}},
		in:    "resources", test: "TestNodesAreBlocked", output: `want it blocked as a node's: true`,
	},
}
