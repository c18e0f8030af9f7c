//go:build e2e

package mutants

// sinkMutants break the rules of sink.
var sinkMutants = []mutant{
	{
		rule: "A slow sink does not block other resources on a shared connection.", broken: "the connection waits for room",
		edits: []edit{{"sink/buffer.go", "case b.spec.OnFull == FullBlock:", "case true:"}},
		in:    "resources/redis", test: "TestSlowSinkDrops", output: `test timed out|has not come to that`,
	},
	{
		rule: "Messages dropped at the end of a run lie within the next run's gap.", broken: "the gap begins at the end",
		edits: []edit{{"sink/buffer.go", "completeUntil = b.lostSince", "_ = b.lostSince"}},
		in:    "sink", test: "TestUnflushedMessagesAreReportedAsAGap", output: `complete until`,
	},
	{
		rule: "A panic in a callback is an error.", broken: "Receive may panic",
		edits: []edit{{"sink/stdout.go", `callback.Call("Receive", func() error { return t(ctx, m) })`, `errors.Join(t(ctx, m), callback.Call("", func() error { return nil }))`}},
		test:  "TestReceiveThatPanicsOrRefuses", output: `panic: a bug`, in: "kinds",
	},
	{
		rule: "A permanent error of Receive refuses the message.", broken: "the message comes again",
		edits: []edit{{"sink/stdout.go", "if cluster.IsPermanent(err) {", "if false {"}},
		test:  "TestReceiveThatPanicsOrRefuses", output: `poison poison`, in: "kinds",
	},
	{
		rule: "Nothing is sent after the trust deadline.", broken: "a batch for NATS is sent to its end",
		edits: []edit{{"sink/nats.go", "results[i] = resources.Cause(ctx)", "results[i] = nil"}},
		in:    "sink", test: "TestNATSTrustEndsDuringABatch", output: `messages were published`,
	},
	{
		rule: "A dropped message is not acknowledged.", broken: "losses are ignored",
		edits: []edit{{"sink/buffer.go", "tracker.Lost(first, last)", "_ = tracker"}},
		in:    "resources/websocket", test: "TestNoAckForLostMessages", output: `got 1, want`,
	},
	{
		rule: "A delayed gap is delivered before its run ends.", broken: "closing forgets a gap that waits",
		edits: []edit{{"sink/buffer.go", "	b.startDelivery()\n	b.closed = true", "	b.closed = true"}},
		in:    "sink", test: "TestAGapThatMayWait", output: `after the end the sink has \[\]`,
	},
}
