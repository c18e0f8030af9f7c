package mutants

// Tokens: a rotated refresh token must not be lost.
var tokenMutants = []mutant{
	{
		rule: "A rotated refresh token is stored before its access token is used.", broken: "a failed write is ignored",
		edits: []edit{{"internal/tokens/tokens.go", "err != nil && rotated {", "err != nil && false {"}},
		in:    "internal/tokens", test: "TestRotationSurvivesFailedWrite", says: `got token "access-1"`,
	},
	{
		rule: "A rotated refresh token survives a failed write.", broken: "the write is not retried",
		edits: []edit{{"state/tokens.go", "if irreplaceable {", "if false {"}},
		in:    "internal/tokens", test: "TestRotationSurvivesLostClaim", says: `refresh-0 is spent`,
	},
	{
		rule: "A former holder never overwrites its successor's tokens.", broken: "the retry ignores the record's revision",
		edits: []edit{{"state/tokens.go", "[]cluster.Guard{unchanged}", `[]cluster.Guard{{Path: "absent"}}`}},
		in:    "internal/tokens", test: "TestRotationSurvivesLostClaim", says: `overwrote its successor`,
	},
	{
		rule: "A refresh that was sent outlives the stop of the run.", broken: "it ends with its caller",
		edits: []edit{{"internal/tokens/tokens.go", "context.WithCancelCause(c.held)", "context.WithCancelCause(caller)"}},
		in:    "resources/post", test: "TestStopFinishesRefreshAndStartsNone", says: `the refresh was cut off`,
	},
}
