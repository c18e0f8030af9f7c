package mutants

// lossMutants break the rules by which a webhook's lost events are stored and reported.
var lossMutants = []mutant{
	{
		rule: "A crash of trim counts no loss twice.", broken: "the next holder counts the batch again",
		edits: []edit{{"resources/webhook/loss_recorder.go", "s.before.Batch == batch || ", ""}},
		in:    "resources/trim", test: "TestAnInterruptedDeletionIsCountedOnce", output: `w0 has lost`,
	},
	{
		rule: "A webhook doesn't count a loss that trim has counted.", broken: "it ignores trim's record",
		edits: []edit{{"resources/webhook/lane_loss.go", "known = laterPosition(known, e.trimmed.Examined)", ""}},
		in:    "resources/webhook", test: "TestEachEventIsDeliveredOrCountedAsLost", output: `the webhook has lost`,
	},
	{
		rule: "A recovery doesn't hide a loss.", broken: "the next delivery is a recovery",
		edits: []edit{{"resources/webhook/status.go", "if s.lossWarning != \"\" {\n\t\treturn\n\t}", ""}},
		in:    "resources/webhook", test: "TestALossIsNotifiedOnceAndDelaysTheRecovery", output: `want one notice`,
	},
}
