package mutants

// doubtMutants break the rules that keep crashes and outages from leaving webhooks to an operator.
var doubtMutants = []mutant{
	{
		rule: "Only a request that may have left is in doubt.", broken: "a request without a connection has an intent",
		edits: []edit{{"resources/webhook/lane_persist.go", "Unsent: !d.maySend", "Unsent: false"}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", output: `has never had a connection`,
	},
	{
		rule: "Only a request that may have left is in doubt.", broken: "the next holder ignores the mark of an unsent event",
		edits: []edit{{"resources/webhook/lane_persist.go", "orphaned[f.Event] = !f.Unsent", "orphaned[f.Event] = true"}},
		in:    "resources/webhook", test: "TestRequestWithoutConnectionIsNotInDoubt", output: `no request came`,
	},
	{
		rule: "A node has a bounded number of unwritten intents.", broken: "each request has its own intent slot",
		edits: []edit{{"resources/webhook/writer_intent.go", "g.slots.Acquire(ctx)", "limit.NewSlots(1).Acquire(ctx)"}},
		in:    "resources/webhook", test: "TestIntentNeedsASlot", output: `want none without a slot`,
	},
	{
		rule: "No receiver can keep an intent slot.", broken: "an intent slot lasts until the response",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "WroteHeaders: x.noteHeaders, ", ""}},
		in:    "resources/webhook", test: "TestSlotIsReleasedByTheWrite", output: `still has its slot`,
	},
	{
		rule: "A slow etcd is no failure of the receiver.", broken: "a connection waits for its intent for ever",
		edits: []edit{{"resources/webhook/writer_intent.go", "limit.WithTimeout(g.ctx, maxIntentWait, nil).FixDeadline()", "context.WithCancel(g.ctx)"}},
		in:    "resources/webhook", test: "TestSlowIntentGetsANewRequest", output: `outdated signature`,
	},
	{
		rule: "An outage leaves few events in doubt.", broken: "tries that end in doubt are as frequent as others",
		edits: []edit{{"resources/webhook/admission_throttle.go", "o.effect == inDoubt && !t.retriesDoubt", "false"}},
		in:    "resources/webhook", test: "TestLongOutageLeavesFewEventsInDoubt", output: `timeouts: \d+ events were tried`,
	},
	{
		rule: "An outage leaves few events in doubt.", broken: "a move closes the breaker",
		edits: []edit{{"resources/webhook/lane_persist.go", ", Outage: l.throttle.blind", ""}},
		in:    "resources/webhook", test: "TestLongOutageLeavesFewEventsInDoubt", output: `holder changes: \d+ events were tried`,
	},
	{
		rule: "Only time in which something fails can disable a webhook.", broken: "a quiet week counts as failing",
		edits: []edit{{"resources/webhook/admission_throttle.go", "!t.wasIdle || elapsed <= t.maxIdle", "true"}},
		in:    "resources/webhook", test: "TestQuietTimeIsNoFailure", output: `disabled by one 503`,
	},
}
