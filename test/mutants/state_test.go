package mutants

// stateMutants break the rules of resources/internal/tokens and state.
var stateMutants = []mutant{
	{
		rule: "State is written under the epoch of its claim.", broken: "a write is not guarded by it",
		edits: []edit{{"internal/state/batcher.go", "append([]cluster.Guard{w.claim, w.fence}, op.If...)", "append([]cluster.Guard{w.fence, w.fence}, op.If...)"}},
		in:    "internal/state", test: "TestOnlyTheHolderWrites", output: `a write of the holder before`,
	},
	{
		rule: "A delayed copy of an abandoned write can't undo a later write.", broken: "a write that is repeated leaves the fence as it is",
		edits: []edit{{"internal/state/batcher.go", "	if w.retried {\n		ops = append(ops,", "	if w.retried && w.fence.Rev < 0 {\n		ops = append(ops,"}},
		in:    "internal/state", test: "TestALateCopyOfAWriteFails", output: `the late copy was taken`,
	},
	{
		rule: "A write without a response is retried.", broken: "a write that had no answer is given up",
		edits: []edit{{"internal/state/batcher.go", "if group = left; ctx.Err() != nil {", "if group = left; failed != nil || ctx.Err() != nil {"}},
		in:    "internal/state", test: "TestAWriteOutlivesAFrozenStore", output: `stopped storing state`,
	},
	{
		rule: "A resource and its record are written together.", broken: "the record has no guard on the resource",
		edits: []edit{{"internal/state/edit.go", "			If: guards, Path: cluster.StatePath", "			If: guards[:1], Path: cluster.StatePath"}},
		in:    "internal/state", test: "TestEditsAreAtomic", output: `true true true|kept`,
	},
	{
		rule: "Only the holder edits.", broken: "edits have no fence",
		edits: []edit{{"internal/state/edit.go", "{s.claim, {Path: path, Rev: e.Rev}}", "{{Path: path, Rev: e.Rev}, {Path: path, Rev: e.Rev}}"}},
		in:    "internal/state", test: "TestEditIsFenced", output: `kept`,
	},
	{
		rule: "A write that is fenced when it is repeated may have been made before.", broken: "the first request is forgotten",
		edits: []edit{{"internal/state/batcher.go", "return w.failure(ErrFenced), true", "return writeResult{err: ErrFenced}, true"}},
		test:  "TestAWriteThatIsFencedWhenRepeated", output: `was made`, in: "internal/state",
	},
	{
		rule: "A rotated refresh token is stored before its access token is used.", broken: "a failed write is ignored",
		edits: []edit{{"resources/internal/tokens/tokens.go", "saveErr != nil && a.hasRotated {", "saveErr != nil && false {"}},
		in:    "resources/internal/tokens", test: "TestRotationSurvivesFailedWrite", output: `got token "access-1"`,
	},
	{
		rule: "A rotated refresh token survives a failed write.", broken: "the write is not retried",
		edits: []edit{{"internal/state/tokens.go", "if irreplaceable {", "if false {"}},
		in:    "resources/internal/tokens", test: "TestRotationSurvivesLostClaim", output: `refresh-0 is spent`,
	},
	{
		rule: "A former holder never overwrites its successor's tokens.", broken: "the retry ignores the record's revision",
		edits: []edit{{"internal/state/tokens.go", "[]cluster.Guard{unchanged}", `[]cluster.Guard{{Path: "absent"}}`}},
		in:    "resources/internal/tokens", test: "TestRotationSurvivesLostClaim", output: `overwrote its successor`,
	},
	{
		rule: "A refresh that was sent outlives the stop of the run.", broken: "a refresh ends with its caller",
		edits: []edit{{"resources/internal/tokens/tokens.go", "context.WithCancelCause(limit.Inherit(c.held, caller))", "context.WithCancelCause(limit.Inherit(caller, caller))"}},
		in:    "resources/internal/tokens", test: "TestStopDoesNotCancelAConnectedRefresh", output: `the refresh was cut off`,
	},
	{
		rule: "A refresh token is spent only if its successor can be stored.", broken: "the store is not probed",
		edits: []edit{{"resources/internal/tokens/record.go", "return r.runState.ProbeTokens(ctx)", "return nil"}},
		in:    "resources/internal/tokens", test: "TestNoRefresh", output: `1 refresh tokens were spent`,
	},
	{
		rule: "A stop stores an unsaved refresh token.", broken: "Close gives up",
		edits: []edit{{"resources/internal/tokens/tokens.go", "if !c.record.unsaved {", "if true {"}},
		in:    "resources/internal/tokens", test: "TestCloseStoresAnUnsavedToken", output: `before the refresh token was stored`,
	},
	{
		rule: "A stop stores an unsaved refresh token.", broken: "the Batcher drops its outbox",
		edits: []edit{{"internal/state/batcher.go", "; b.flushTokens(ctx)", ""}},
		in:    "resources/internal/tokens", test: "TestStoppingNode", output: `the Batcher stopped before|the last line`,
	},
	{
		rule: "A refresh token does not expire unused.", broken: "the stated lifetime is ignored",
		edits: []edit{{"resources/internal/tokens/ahead.go", "if refreshLifetime > 0 {", "if false {"}},
		in:    "resources/internal/tokens", test: "TestRefreshTokenDoesNotExpireUnused", output: `refreshes in a day`,
	},
	{
		rule: "A refresh token does not expire unused.", broken: "the next holder ignores the schedule",
		edits: []edit{{"resources/internal/tokens/tokens.go", ", RefreshAt: next.refreshAt.UTC()", ""}},
		in:    "resources/internal/tokens", test: "TestNextHolderContinuesTheSchedule", output: `the next holder refreshes at`,
	},
	{
		rule: "A failed background refresh leaves the access token in use.", broken: "every failure replaces the token",
		edits: []edit{{"resources/internal/tokens/ahead.go", "|| !current.isUsable() {", "|| current.token != \"\" {"}},
		in:    "resources/internal/tokens", test: "TestFailedBackgroundRefreshKeepsTheAccessToken", output: `want access-1`,
	},
	{
		rule: "A refresh that was sent outlives the stop of the run.", broken: "Close does not wait for it",
		edits: []edit{{"resources/internal/tokens/tokens.go", "\tc.busy <- struct{}{}\n\tdefer c.unlock()\n\tif !c", "\tif !c"}},
		in:    "resources/internal/tokens", test: "TestCloseWaitsForABackgroundRefresh", output: `before the refresh had ended`,
	},
	{
		rule: "Only a refresh token is used in the background.", broken: "every login is repeated",
		edits: []edit{{"resources/internal/tokens/ahead.go", "err == nil && l.RefreshToken == \"\" {", "false {"}},
		in:    "resources/internal/tokens", test: "TestOnlyRefreshTokensAreKeptFresh", output: `ran in the background`,
	},
	{
		rule: "A refused background refresh is reported by the next request.", broken: "the refusal is forgotten",
		edits: []edit{{"resources/internal/tokens/ahead.go", "|| errors.Is(next.failures.refusal, ErrRefused) ||", "||"}},
		in:    "resources/internal/tokens", test: "TestRefusedBackgroundRefreshIsReported", output: `want the refusal`,
	},
}
