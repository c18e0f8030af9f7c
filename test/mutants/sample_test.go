package mutants

// sampleMutants break the rules of drm validate --sample.
var sampleMutants = []mutant{
	{
		rule: "The report of a sample shows no secret.", broken: "secrets that the sample quotes are not masked",
		edits: []edit{{"resources/internal/sample/sample.go", "r.hideSecrets(s)", "_ = s"}},
		in:    "cmd/drm", test: "TestSampleKinds", output: `and no "hunter"`,
	},
	{
		rule: "A sample fails if an expression loses a message.", broken: "losses are not reported",
		edits: []edit{{"resources/internal/pipeline/status.go", "f.env.Sample.Fail(cause)", "_ = cause"}},
		in:    "cmd/drm", test: "TestSampleKinds", output: `want exit code 1`,
	},
	{
		rule: "A failing expression is shown with the whole message.", broken: "only the members that the spec names are parsed",
		edits: []edit{{"resources/websocket/sample.go", "s.members = nil", "_ = s"}},
		in:    "cmd/drm", test: "TestSampleKinds", output: `want "expression: data.a.b data`,
	},
}
