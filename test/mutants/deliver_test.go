package mutants

// Delivering: events are read from a log that may be compacted, each is sent as its mode says, and what becomes of it
// is written down under the epoch.
var deliverMutants = []mutant{
	{
		rule: "Before a byte of an event is sent, the intent is on record.", broken: "what is begun is sent before it is written down",
		edits: []edit{{"resources/webhook/hold.go", "		h.begun = append(h.begun, d)\n", "		h.send(d)\n"}},
		in:    "resources/webhook", test: "TestARecordIsAheadOfEachRequest", says: `came, and on record are`, short: true,
	},
	{
		rule: "Before a byte of an event is sent, the intent is on record.", broken: "the cursor is written without what is on its way",
		edits: []edit{{"resources/webhook/record.go", "if d.dir != doubtDir { // of those", "if d.dir == doubtDir { // of those"}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", says: `is sent again in mode|was neither taken nor is it on record`,
	},
	{
		rule: "What a holder left without outcome is in doubt.", broken: "it is sent again",
		edits: []edit{{"resources/webhook/record.go", "l.doubted(d, outcome{verdict: inDoubt, err: errLeftover}, now)", "l.rouse(d, now)"}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", says: `is sent again in mode`,
	},
	{
		rule: "What is in doubt was not certainly not sent.", broken: "it is sent again",
		edits: []edit{{"resources/webhook/settle.go", "	case inDoubt:\n		l.doubted(d, o, now)", "	case inDoubt:\n		l.again(d, o, now)"}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", says: `is sent again in mode`,
	},
	{
		rule: "An event that was taken up is on its way, on record or settled.", broken: "the cursor is written before the entries that it is past",
		edits: []edit{{
			"resources/webhook/record.go", "	for ref, changes := range l.changes {\n		if len(r.changes)+len(changes) > maxChanges {",
			"	for ref, changes := range l.changes {\n		if len(r.changes)+len(changes) > 0 {\n			break\n		}\n		if len(r.changes)+len(changes) > maxChanges {",
		}},
		in: "resources/webhook", test: "TestLaneKeepsItsPromises", says: `was neither taken nor is it on record|never idle|never at rest|is sent again|the log may forget`,
	},
	{
		rule: "What was sent is waited for when a webhook is to go.", broken: "it is called off",
		edits: []edit{{"resources/webhook/deliver.go", "o := h.sender.attempt(h.claim.Held, e,", "o := h.sender.attempt(h.ctx, e,"}},
		in:    "resources/webhook", test: "TestAnEditWaitsForTheAnswer", says: `the run ended|on record is`,
	},
	{
		rule: "A run that stops writes its cursor at once.", broken: "the cursor waits after filtered events",
		edits: []edit{{"resources/webhook/hold.go", "\th.lane.stale = h.lane.stale || h.lane.skips > 0\n", ""}},
		in:    "resources/webhook", test: "TestStopRecordsFilteredEvents", says: `would never end`,
	},
	{
		rule: "What etcd refuses is written again.", broken: "the run ends, and forgets the outcomes",
		edits: []edit{{"resources/webhook/hold.go", "if !errors.Is(err, cluster.ErrRefused) {", "if h != nil || !errors.Is(err, cluster.ErrRefused) {"}},
		in:    "resources/webhook", test: "TestAFullStoreSendsNothing", says: `the run has not ended|it shows|on record is`,
	},
	{
		rule: "An event waits for those before it with the same key.", broken: "nobody looks at them",
		edits: []edit{{"resources/webhook/lane.go", "busy := len(l.lines[d.key]) > 0 && ", "busy := len(l.lines[d.key]) < 0 && "}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", says: `with the same key, is not settled`,
	},
	{
		rule: "An answer about the way is no verdict on the event.", broken: "only some answers are tried again by default",
		edits: []edit{{"resources/webhook/spec.go", `resources.StatusesOf("2xx", "3xx", "4xx", "5xx")`, `resources.StatusesOf("429", "5xx")`}},
		in:    "resources/webhook", test: "TestSpecDefaults|TestWhatBecomesOfAnAttempt", says: `404`,
	},
	{
		rule: "Only failures of the endpoint open the breaker.", broken: "a 404 of a fixed url doesn't count",
		edits: []edit{{"resources/webhook/pace.go", "\t\tif s.urlTemplate == nil {", "\t\tif s.urlTemplate != nil {"}},
		in:    "resources/webhook", test: "TestBreaker", says: `was sent while the breaker was open`,
	},
	{
		rule: "Only failures of the endpoint open the breaker.", broken: "rejected events count",
		edits: []edit{{"resources/webhook/pace.go", "if status/100 == 4 || status/100 == 2 {", "if status/100 == 2 {"}},
		in:    "resources/webhook", test: "TestRejectedEventsLeaveTheBreakerClosed", says: `the breaker is open`,
	},
	{
		rule: "Rejected events hold up no others.", broken: "they count towards the limit of waiting events",
		edits: []edit{{"resources/webhook/lane.go", "len(l.kept)-l.rejected >=", "len(l.kept) >="}},
		in:    "resources/webhook", test: "TestManyRejectedEventsHoldUpNoOthers", says: `full is true`,
	},
	{
		rule: "A new event probes the breaker.", broken: "one that has failed does",
		edits: []edit{{"resources/webhook/lane.go", "if !due || l.pace.open() {", "if !due {"}},
		in:    "resources/webhook", test: "TestANewEventProbesTheBreaker", says: `probes the breaker`,
	},
	{
		rule: "A 429 is pacing.", broken: "it uses up an attempt",
		edits: []edit{{"resources/webhook/settle.go", "case o.status == http.StatusTooManyRequests:", "case o.status == -http.StatusTooManyRequests:"}},
		in:    "resources/webhook", test: "TestTooManyRequestsIsPacing", says: `after 1 attempts`,
	},
	{
		rule: "Every resend waits its turn.", broken: "another delivery ends the wait",
		edits: []edit{{"resources/webhook/recover.go", "d.failed.Add(least))", "d.failed.Add(-least))"}},
		in:    "resources/webhook", test: "TestEveryResendWaits", says: `503: it is sent again after`,
	},
	{
		rule: "Every resend waits its turn.", broken: "a rejected event is used as a trial",
		edits: []edit{{"resources/webhook/recover.go", "!d.rejected && (first", "(first"}},
		in:    "resources/webhook", test: "TestRejectedEventKeepsItsSchedule", says: `was tried`,
	},
	{
		rule: "A process that survives reports what it knows.", broken: "it keeps its outcomes to itself",
		edits: []edit{{"resources/webhook/hold.go", "\tdefer h.reportUnrecorded()\n", ""}},
		in:    "resources/webhook", test: "TestASurvivorReportsWhatItKnows", says: `not within the time|timed out`,
	},
	{
		rule: "A process that survives reports what it knows.", broken: "it leaves out intents that were never sent",
		edits: []edit{{"resources/webhook/report.go", "slices.Concat(h.awaiting, h.begun)", "h.begun"}},
		in:    "resources/webhook", test: "TestUnsentIntentIsReported", says: `the event is delivered`,
	},
	{
		rule: "A report settles only what its own run left in doubt.", broken: "any run's report counts",
		edits: []edit{{"resources/webhook/report.go", "d.leftBy != epoch ||", "d.leftBy == 0 ||"}},
		in:    "resources/webhook", test: "TestApplyReport", says: `earlier run`,
	},
	{
		rule: "An added topic follows start.", broken: "it begins at the cursor",
		edits: []edit{{"resources/webhook/selection.go", "\tcase grown:\n", "\tcase grown && false:\n"}},
		in:    "resources/webhook", test: "TestAddedTopicStartsNow", says: `the receiver got`,
	},
	{
		rule: "An added topic follows start.", broken: "it begins at the latest edit",
		edits: []edit{{"resources/webhook/selection.go", "if before.Rev <= last || ", "if true || "}},
		in:    "resources/webhook", test: "TestAddedTopicStartsNow", says: `the receiver got`,
	},
	{
		rule: "An added topic repeats nothing of the others.", broken: "masks are ignored",
		edits: []edit{{"resources/webhook/read.go", "findMask(e.Topic, e.At) != nil {", "findMask(e.Topic, events.Position{}) != nil {"}},
		in:    "resources/webhook", test: "TestReplayWhileCatchingUp", says: `want a2 twice`,
	},
	{
		rule: "An event is called delivered only if it was.", broken: "a dead letter that is displaced leaves no note",
		edits: []edit{{"resources/webhook/settle.go", "\t\tl.writeNote(oldest.ref, note{State: Dropped, Since: now, Reason: reason})\n", "\t\t_ = reason\n"}},
		in:    "resources/webhook", test: "TestFindEvent", says: `bad1 is .*delivered`,
	},
	{
		rule: "An event is called delivered only if it was.", broken: "the history of an older holder is trusted",
		edits: []edit{{"resources/webhook/ledger.go", "l.cursor.Epoch == 0 || ", ""}},
		in:    "resources/webhook", test: "TestFindEvent", says: `want unknown`,
	},
	{
		rule: "Displaced dead letters are reported in every state.", broken: "only while nothing else is wrong",
		edits: []edit{{"resources/webhook/deliver.go", "\tif h.fallen > 0 {\n\t\tadd(", "\tif h.fallen > 0 && err == nil {\n\t\tadd("}},
		in:    "resources/webhook", test: "TestDisplacedDeadLettersAreReported", says: `it shows`,
	},
	{
		rule: "A receiver that fails is tried now and then, at no event's cost.", broken: "a trial is an attempt",
		edits: []edit{{"resources/webhook/settle.go", "	d.attempt--\n	l.keep(", "	l.keep("}},
		in:    "resources/webhook", test: "TestAReceiverComesBack", says: `after \d attempts`,
	},
	{
		rule: "When a receiver is back, what waited is tried soon.", broken: "it waits for its time",
		edits: []edit{{"resources/webhook/settle.go", "l.revive(&before, now)", "_ = now"}},
		in:    "resources/webhook", test: "TestAReceiverComesBack", says: `is tried after`,
	},
	{
		rule: "A receiver that asks for a pause is left alone.", broken: "its word is about the one event",
		edits: []edit{{"resources/webhook/pace.go", "	at = p.rest\n", "	at = time.Time{}\n"}},
		in:    "resources/webhook", test: "TestRetryAfterSlowsTheLane", says: `was sent before the hour was over`,
	},
	{
		rule: "A receiver that wants to be asked is sent nothing before its leave.", broken: "it is sent what there is when it has refused",
		edits: []edit{{"resources/webhook/leave.go", "return false, h.askNext", "return true, h.askNext"}},
		in:    "resources/webhook", test: "TestLeaveIsAskedFor", says: `came OPTIONS POST|it shows`,
	},
	{
		rule: "State is written under the epoch of its claim.", broken: "a write is not guarded by it",
		edits: []edit{{"state/write.go", "append([]cluster.Guard{w.claim, w.fence}, op.If...)", "append([]cluster.Guard{w.fence, w.fence}, op.If...)"}},
		in:    "state", test: "TestOnlyTheHolderWrites", says: `a write of the holder before`,
	},
	{
		rule: "A copy of a write that was given up on can't undo a later one.", broken: "a write that is repeated leaves the fence as it is",
		edits: []edit{{"state/write.go", "	if w.repeated {\n		ops = append(ops,", "	if w.repeated && w.fence.Rev < 0 {\n		ops = append(ops,"}},
		in:    "state", test: "TestALateCopyOfAWriteFails", says: `the late copy was taken`,
	},
	{
		rule: "What is lost of a request is sent again.", broken: "a write that had no answer is given up",
		edits: []edit{{"state/desk.go", "if group = left; ctx.Err() != nil {", "if group = left; failed != nil || ctx.Err() != nil {"}},
		in:    "state", test: "TestAWriteOutlivesAFrozenStore", says: `book is closed`,
	},
	{
		rule: "What was deleted before it was read is told as a gap.", broken: "it is passed over",
		edits: []edit{{"events/feed.go", "if e.gone <= f.born || e.gone == 0 {", "if e.gone >= f.born || e.gone == 0 {"}},
		in:    "events", test: "TestWhatWasDeletedBeforeItWasReadIsAGap", says: `want a gap from`,
	},
	{
		rule: "A compaction loses nothing: the keys are listed again.", broken: "what was deleted meanwhile stays in the index",
		edits: []edit{{"events/index.go", "			if !there[path] {", "			if path == \"\" {"}},
		in:    "events", test: "TestACompactionLosesNothing", says: `want a gap at`,
	},
	{
		rule: "A compaction loses nothing: the keys are listed again.", broken: "what was published meanwhile is left out",
		edits: []edit{{"events/index.go", "	for _, r := range listed {\n		l.put(r)\n", "	for _, r := range listed {\n		if l.rev == 0 {\n			l.put(r)\n		}\n"}},
		in:    "events", test: "TestACompactionLosesNothing", says: `after \d+ events|timed out`,
	},
	{
		rule: "A key that is overwritten is another event.", broken: "it keeps its id",
		edits: []edit{{"events/event.go", "	if created == rev {", "	if created <= rev {"}},
		in:    "events", test: "TestAnOverwrittenKeyIsAnotherEvent", says: `the second event is`,
	},
	{
		rule: "An event is published once under its id.", broken: "it overwrites the one before",
		edits: []edit{{"events/draft.go", "If: d.guards(), Path: d.path, Value: d.value", "Path: d.path, Value: d.value"}},
		in:    "events", test: "TestAnEventIsPublishedOnce", says: `another event|want`,
	},
	{
		rule: "No two events have one ID.", broken: "another topic's event has it too",
		edits: []edit{{"events/draft.go", "	case string(found[2].Value) == d.topic:", "	case true:"}},
		in:    "events", test: "TestNoTwoEventsHaveOneID", says: `event 2`,
	},
	{
		rule: "All of an event arrives.", broken: "a row with a member called data is opened",
		edits: []edit{{"events/decode.go", "		if !slices.Contains(loose, name) ||", "		if slices.Contains([]string(nil), name) ||"}},
		in:    "events", test: "TestAnyValueIsAnEvent", says: `customer`,
	},
	{
		rule: "A webhook that falls behind waits on its own.", broken: "publishers wait for the slowest",
		edits: []edit{{"resources/trim/readers.go", "return all.quickest, all.taken", "return all.slowest, true"}},
		in:    "resources/trim", test: "TestATopicIsFullWhileNoWebhookKeepsUp", says: `no webhook keeps up|what it should be`,
	},
	{
		rule: "Each webhook begins before any catches up.", broken: "places are shared before they were used",
		edits: []edit{{"resources/webhook/together.go", "l := h.lane\n", "l := h.lane\nh.places.Share(0)\n"}},
		in:    "resources/webhook", test: "TestEachWebhookBeginsBeforeAnyCatchesUp", says: `begins 0 deliveries`,
	},
	{
		rule: "Each webhook begins before any catches up.", broken: "a webhook doesn't wait for those that are starting",
		edits: []edit{{"resources/webhook/startup.go", "if h.started && now", "if false && now"}},
		in:    "resources/webhook", test: "TestStartingWebhooksGoFirst", says: `while another webhook starts`,
	},
	{
		rule: "Who has had a turn gets another.", broken: "places always go to newcomers",
		edits: []edit{{"resources/post/places.go", "> c.fresh[0].lead {", "> time.Hour {"}},
		in:    "resources/post", test: "TestNobodyWaitsForEver", says: `has gone first`,
	},
}
