package mutants

// jetStreamMutants break the rules for webhooks with a JetStream source.
var jetStreamMutants = []mutant{
	{
		rule: "A stream that has kept its messages is not sent again.", broken: "a new time of creation means a new stream",
		edits: []edit{{"resources/internal/natslog/identity.go", "return state.FirstTime.After(seen.LastTime), nil", "return true, nil"}},
		in:    "resources/internal/natslog", test: "TestStreamIsIdentifiedByItsMessages", output: `was recreated`,
	},
	{
		rule: "Expired messages of a reader's subjects are reported.", broken: "a reader pulls without a look at the stream's start",
		edits: []edit{{"resources/internal/natslog/survey.go", "if info != nil {", "if info != nil && err != nil {"}},
		in:    "resources/internal/natslog", test: "TestLossBetweenPullsIsReported", output: `want one loss`,
	},
	{
		rule: "The only copy of a dead letter is not acknowledged.", broken: "a dead letter is acknowledged like any settled event",
		edits: []edit{{"resources/webhook/lane.go", " && (!l.isDead(ref) || l.checkpoints.current.KeepsAcked)", ""}},
		in:    "resources/webhook", test: "TestDeadLetterIsAcknowledgedWhenDropped", output: `want it kept`,
	},
	{
		rule: "A webhook that is put again keeps its consumer.", broken: "the deletion doesn't check that the webhook is absent",
		edits: []edit{{"resources/trim/jetstream.go", "t.checkGuards(ctx, op.If)", "t.checkGuards(ctx, op.If[:1])"}},
		in:    "resources/trim", test: "TestWebhookThatIsPutAgainKeepsItsConsumer", output: `the consumers are`,
	},
}
