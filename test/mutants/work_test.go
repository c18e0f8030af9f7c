package mutants

// workMutants break the rules of drm work in cmd/drm/internal/command.
var workMutants = []mutant{
	{
		rule: "With --restart-always, a clean exit is no failure.", broken: "a clean exit is retried with backoff",
		edits: []edit{{"cmd/drm/internal/command/work_linux.go", "status == 0 || ctx.Err()", "status == 0 && !w.RestartAlways || ctx.Err()"}},
		test:  "TestWorkRestartAlways", output: `the run after a clean exit is`, in: "test/integration",
	},
	{
		rule: "A restarted command gets its last cursor.", broken: "a restarted command gets the loaded cursor",
		edits: []edit{{"cmd/drm/internal/command/work_linux.go", "&h.cursor, p.saves", "new(h.cursor), p.saves"}},
		test:  "TestWorkRestartAlways", output: `saved null`, in: "test/integration",
	},
	{
		rule: "A command that keeps exiting at once is troubled.", broken: "every clean exit is healthy",
		edits: []edit{{"cmd/drm/internal/command/restart_linux.go", "run.duration >= minHealthyRun", "run.duration >= 0"}},
		test:  "TestOnlyConsecutiveQuickExitsAreTrouble", output: `want troubled=true`, in: "cmd/drm/internal/command",
	},
	{
		rule: "A run of a second ends a series of quick exits.", broken: "quick exits are never forgotten",
		edits: []edit{{"cmd/drm/internal/command/restart_linux.go", "*q = 0", "*q--"}},
		test:  "TestOnlyConsecutiveQuickExitsAreTrouble", output: `want troubled=false`, in: "cmd/drm/internal/command",
	},
	{
		rule: "Restarts don't lift the rate limit of cursors.", broken: "the restart delay ignores the cursor",
		edits: []edit{{"cmd/drm/internal/command/restart_linux.go", "computeSaveInterval(cursor)", "computeSaveInterval(nil)"}},
		test:  "TestRestartDelay", output: `want a wait of 14s`, in: "cmd/drm/internal/command",
	},
	{
		rule: "A command that only starts a daemon has failed under --restart-always.", broken: "the grace period counts as work",
		edits: []edit{{"cmd/drm/internal/command/restart_linux.go", "r.duration-grace", "r.duration"}},
		test:  "TestRunIsCutOff", output: `a daemon as the worker`, in: "cmd/drm/internal/command",
	},
}
