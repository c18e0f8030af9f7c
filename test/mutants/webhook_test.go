package mutants

// webhookMutants break the rules of resources/internal/notice and resources/webhook.
var webhookMutants = []mutant{
	{
		rule: "Before a byte of an event is sent, the intent is stored.", broken: "an event is sent before its intent is stored",
		edits: []edit{{"resources/webhook/loop.go", "lp.send(d, lp.writer.newGate(d, now))", "lp.send(d, nil)"}},
		in:    "resources/webhook", test: "TestARecordIsAheadOfEachRequest", output: `came, and on record are`,
	},
	{
		rule: "Before a byte of an event is sent, the intent is stored.", broken: "the cursor is written without the in-flight events",
		edits: []edit{{"resources/webhook/lane_persist.go", `d.dir == "" || d.maySend && !d.needsProbe()`, "false"}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", output: `is sent again in mode|was neither taken nor is it on record`,
	},
	{
		rule: "at_least_once skips an intent only if the next holder does not need it.", broken: "every mode sends ahead",
		edits: []edit{{"resources/webhook/lane.go", "l.spec.Delivery != modeAtLeast || ", ""}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", output: `is sent again in mode`,
	},
	{
		rule: "at_least_once skips an intent only if the next holder does not need it.", broken: "ordered events are sent ahead",
		edits: []edit{{"resources/webhook/lane.go", "l.spec.Ordering != orderNone || ", ""}},
		in:    "resources/webhook", test: "TestWhichAttemptsAreSentAhead", output: `ordered: sent`,
	},
	{
		rule: "at_least_once skips an intent only if the next holder does not need it.", broken: "retries are sent ahead",
		edits: []edit{{"resources/webhook/lane.go", " || d.dir != \"\"", ""}},
		in:    "resources/webhook", test: "TestWhichAttemptsAreSentAhead", output: `retry: sent`,
	},
	{
		rule: "at_least_once skips an intent only if the next holder does not need it.", broken: "an event without a time is sent ahead",
		edits: []edit{{"resources/webhook/lane.go", " || l.spec.lacksTime(d.event)", ""}},
		in:    "resources/webhook", test: "TestWhichAttemptsAreSentAhead", output: `no time: sent`,
	},
	{
		rule: "at_least_once skips an intent only if the next holder does not need it.", broken: "a run sends ahead before its first intent",
		edits: []edit{{"resources/webhook/writer_ahead.go", "!w.hasStoredIntent || ", ""}},
		in:    "resources/webhook", test: "TestWhichAttemptsAreSentAhead", output: `first of a run: sent`,
	},
	{
		rule: "at_least_once skips an intent only if the next holder does not need it.", broken: "nothing is sent ahead",
		edits: []edit{{"resources/webhook/writer.go", "w.hasStoredIntent = true", ""}},
		in:    "resources/webhook", test: "TestEventsSentAheadAreRepeated", output: `0 events were sent ahead`,
	},
	{
		rule: "Sending ahead of the ledger is bounded.", broken: "events are sent ahead while etcd stores nothing",
		edits: []edit{{"resources/webhook/writer_ahead.go", "stalled := w.busy &&", "stalled := false &&"}},
		in:    "resources/webhook", test: "TestWhichAttemptsAreSentAhead", output: `etcd is silent: sent`,
	},
	{
		rule: "Sending ahead of the ledger is bounded.", broken: "events sent ahead are forgotten when their write starts",
		edits: []edit{{"resources/webhook/writer_ahead.go", "w.writing.numAhead+", ""}},
		in:    "resources/webhook", test: "TestWhichAttemptsAreSentAhead", output: `at the limit: sent`,
	},
	{
		rule: "The ledger catches up with the events that were sent ahead.", broken: "each event sent ahead postpones the write",
		edits: []edit{{"resources/webhook/writer_ahead.go", "if w.pending.numAhead == 0 {", "if true {"}},
		in:    "resources/webhook", test: "TestWhichWritesAreDeferred", output: `the write is due after`,
	},
	{
		rule: "The ledger catches up with the events that were sent ahead.", broken: "no timer starts the write after sending ahead",
		edits: []edit{{"resources/webhook/loop.go", "wake = earlier(wake, writeAt)", "_ = writeAt"}},
		in:    "resources/webhook", test: "TestEventsSentAheadAreRecorded", output: `not within the time|timed out`,
	},
	{
		rule: "An intent that a holder left without an outcome is in doubt.", broken: "an intent without an outcome is resent",
		edits: []edit{{"resources/webhook/lane_persist.go", "l.handleInDoubt(d, outcome{effect: inDoubt, err: errOrphaned}, now)", "l.schedule(d, now)"}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", output: `is sent again in mode`,
	},
	{
		rule: "An event in doubt may have been sent, and is not simply retried.", broken: "an event in doubt is resent",
		edits: []edit{{"resources/webhook/lane_settle.go", "	case inDoubt:\n		l.handleInDoubt(d, o, now)", "	case inDoubt:\n		l.retryOrDeadLetter(d, o, now)"}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", output: `is sent again in mode`,
	},
	{
		rule: "A consumed event is in flight, in the ledger or settled.", broken: "the cursor is written before the entries that it is past",
		edits: []edit{{
			"resources/webhook/lane_persist.go", "	for ref, changes := range l.changes {\n		if len(r.changes)+len(changes) > maxChanges {",
			"	for ref, changes := range l.changes {\n		if len(r.changes)+len(changes) > 0 {\n			break\n		}\n		if len(r.changes)+len(changes) > maxChanges {",
		}},
		in: "resources/webhook", test: "TestLaneKeepsItsPromises", output: `was neither taken nor is it on record|never idle|never at rest|is sent again|the log may forget`,
	},
	{
		rule: "A webhook that stops waits for its requests in flight.", broken: "a stop cancels the requests in flight",
		edits: []edit{{"resources/webhook/scope.go", "sc.sender.attempt(sc.claim.Held, e,", "sc.sender.attempt(sc.ctx, e,"}},
		in:    "resources/webhook", test: "TestAnEditWaitsForTheAnswer", output: `the run ended|on record is`,
	},
	{
		rule: "A run that stops writes its cursor immediately.", broken: "the cursor waits after filtered events",
		edits: []edit{{"resources/webhook/writer.go", "\tw.lane.cursorDirty = w.lane.cursorDirty || w.lane.numSkipped > 0\n", ""}},
		in:    "resources/webhook", test: "TestStopRecordsFilteredEvents", output: `would never end`,
	},
	{
		rule: "A write that etcd refuses is retried.", broken: "the run ends, and forgets the outcomes",
		edits: []edit{{"resources/webhook/writer.go", "if !errors.Is(err, cluster.ErrRefused) {", "if w != nil || !errors.Is(err, cluster.ErrRefused) {"}},
		in:    "resources/webhook", test: "TestAFullStoreSendsNothing", output: `the run has not ended|it shows|on record is`,
	},
	{
		rule: "An event waits for those before it with the same key.", broken: "earlier events with the same key are ignored",
		edits: []edit{{"resources/webhook/lane.go", "busy := len(l.byKey[d.key]) > 0 && ", "busy := len(l.byKey[d.key]) < 0 && "}},
		in:    "resources/webhook", test: "TestLaneKeepsItsPromises", output: `with the same key, is not settled`,
	},
	{
		rule: "By default every status is retried, because it may come from a proxy.", broken: "only some answers are tried again by default",
		edits: []edit{{"resources/webhook/spec.go", `specs.StatusesOf("2xx", "3xx", "4xx", "5xx")`, `specs.StatusesOf("429", "5xx")`}},
		in:    "resources/webhook", test: "TestSpecDefaults|TestAttemptStateTransitions", output: `404`,
	},
	{
		rule: "Only failures of the endpoint open the breaker.", broken: "a 404 of a fixed url doesn't count",
		edits: []edit{{"resources/webhook/spec_outcome.go", "\t\tif !s.urlVaries {", "\t\tif s.urlVaries {"}},
		in:    "resources/webhook", test: "TestBreaker", output: `was sent while the breaker was open`,
	},
	{
		rule: "Only failures of the endpoint open the breaker.", broken: "rejected events count",
		edits: []edit{{"resources/webhook/spec_outcome.go", "if status/100 == 4 || status/100 == 2 {", "if status/100 == 2 {"}},
		in:    "resources/webhook", test: "TestRejectedEventsLeaveTheBreakerClosed", output: `the breaker is open`,
	},
	{
		rule: "Rejected events hold up no others.", broken: "rejected events count towards the limit of waiting events",
		edits: []edit{{"resources/webhook/lane.go", "len(l.unsettled)-l.numRejected >=", "len(l.unsettled) >="}},
		in:    "resources/webhook", test: "TestManyRejectedEventsHoldUpNoOthers", output: `full is true`,
	},
	{
		rule: "A new event probes the breaker.", broken: "a failed event probes the breaker",
		edits: []edit{{"resources/webhook/lane.go", "if !due || l.throttle.isOpen() {", "if !due {"}},
		in:    "resources/webhook", test: "TestANewEventProbesTheBreaker", output: `probes the breaker`,
	},
	{
		rule: "A 429 is pacing.", broken: "a 429 uses up an attempt",
		edits: []edit{{"resources/webhook/lane_settle.go", "case o.status == http.StatusTooManyRequests:", "case o.status == -http.StatusTooManyRequests:"}},
		in:    "resources/webhook", test: "TestTooManyRequestsIsPacing", output: `after 1 attempts`,
	},
	{
		rule: "Every retry waits for its delay.", broken: "another delivery ends the wait",
		edits: []edit{{"resources/webhook/lane_settle.go", "d.failedAt.Add(minDelay))", "d.failedAt.Add(-minDelay))"}},
		in:    "resources/webhook", test: "TestEveryResendWaits", output: `503: it is sent again after`,
	},
	{
		rule: "Every retry waits for its delay.", broken: "a rejected event is used as an early retry",
		edits: []edit{{"resources/webhook/lane_settle.go", "!d.rejected && (first", "(first"}},
		in:    "resources/webhook", test: "TestRejectedEventKeepsItsSchedule", output: `was tried`,
	},
	{
		rule: "A process that survives the loss of its claim reports its outcomes.", broken: "outcomes are not reported to the next holder",
		edits: []edit{{"resources/webhook/loop.go", "\tdefer lp.reportUnrecorded()\n", ""}},
		in:    "resources/webhook", test: "TestFencedHolderReportsItsOutcomes", output: `not within the time|timed out`,
	},
	{
		rule: "A process that survives the loss of its claim reports its outcomes.", broken: "the report omits intents that were never sent",
		edits: []edit{{"resources/webhook/writer.go", "latest[r.delivery.ref] = newReportedOutcome(r)", "if r.unsentErr == nil { latest[r.delivery.ref] = newReportedOutcome(r) }"}},
		in:    "resources/webhook", test: "TestUnsentIntentIsReported", output: `the event is delivered`,
	},
	{
		rule: "A report settles only the events that its own run left in doubt.", broken: "any run's report counts",
		edits: []edit{{"resources/webhook/lane_persist.go", "d.orphanEpoch != epoch ||", "d.orphanEpoch == 0 ||"}},
		in:    "resources/webhook", test: "TestApplyReport", output: `earlier run`,
	},
	{
		rule: "An added topic follows start.", broken: "an added topic begins at the cursor",
		edits: []edit{{"resources/webhook/lane_selection.go", "\tcase grown:\n", "\tcase grown && false:\n"}},
		in:    "resources/webhook", test: "TestAddedTopicStartsNow", output: `the receiver got`,
	},
	{
		rule: "An added topic follows start.", broken: "an added topic begins at the latest edit",
		edits: []edit{{"resources/webhook/scope.go", "if before.Rev <= last || ", "if true || "}},
		in:    "resources/webhook", test: "TestAddedTopicStartsNow", output: `the receiver got`,
	},
	{
		rule: "An added topic repeats nothing of the others.", broken: "masks are ignored",
		edits: []edit{{"resources/webhook/reader.go", "findMask(e.Topic, e.At) != nil {", "findMask(e.Topic, events.Position{}) != nil {"}},
		in:    "resources/webhook", test: "TestReplayWhileCatchingUp", output: `want a2 twice`,
	},
	{
		rule: "An event is called delivered only if it was.", broken: "a dead letter that is displaced leaves no note",
		edits: []edit{{"resources/webhook/lane_settle.go", "l.drop(&delivery{ref: oldest.ref}, reason, now)", "_ = reason"}},
		in:    "resources/webhook", test: "TestFindEvent", output: `bad1 is .*delivered`,
	},
	{
		rule: "An event is called delivered only if it was.", broken: "the history of an older holder is trusted",
		edits: []edit{{"resources/webhook/ledger.go", "l.cursor.Epoch == 0 || ", ""}},
		in:    "resources/webhook", test: "TestFindEvent", output: `want unknown`,
	},
	{
		rule: "Displaced dead letters are reported in every state.", broken: "another error hides displaced dead letters",
		edits: []edit{{"resources/webhook/status.go", "\tif s.numEvicted > 0 {\n\t\tadd(", "\tif s.numEvicted > 0 && err == nil {\n\t\tadd("}},
		in:    "resources/webhook", test: "TestDisplacedDeadLettersAreReported", output: `it shows`,
	},
	{
		rule: "A failing receiver is tested periodically, without using up attempts.", broken: "an early retry is an attempt",
		edits: []edit{{"resources/webhook/lane_settle.go", "	d.attempt--\n	l.waitUntil(", "	l.waitUntil("}},
		in:    "resources/webhook", test: "TestReceiverRecovers", output: `after \d attempts`,
	},
	{
		rule: "When a receiver recovers, waiting events are retried soon.", broken: "waiting events keep their retry times",
		edits: []edit{{"resources/webhook/lane_settle.go", "l.expediteRetries(&before, now)", "_ = now"}},
		in:    "resources/webhook", test: "TestReceiverRecovers", output: `is tried after`,
	},
	{
		rule: "Retry-After pauses all requests to the receiver.", broken: "Retry-After delays only one event",
		edits: []edit{{"resources/webhook/admission_throttle.go", "	at = t.pausedUntil\n", "	at = time.Time{}\n"}},
		in:    "resources/webhook", test: "TestRetryAfterSlowsTheLane", output: `was sent before the hour was over`,
	},
	{
		rule: "With validation, nothing is sent before the handshake succeeds.", broken: "events are sent after a refused validation",
		edits: []edit{{"resources/webhook/admission_validation.go", "return false, v.retryAt", "return true, v.retryAt"}},
		in:    "resources/webhook", test: "TestValidationPrecedesDelivery", output: `came (OPTIONS ){1,2}POST|it shows`,
	},
	{
		rule: "Each webhook begins before any catches up.", broken: "slots are shared before they were used",
		edits: []edit{{"resources/webhook/admission.go", "\tfor {\n\t\tmore, next :=", "\ta.conns.Share(0)\n\tfor {\n\t\tmore, next :="}},
		in:    "resources/webhook", test: "TestEachWebhookBeginsBeforeAnyCatchesUp", output: `begins 0 deliveries`,
	},
	{
		rule: "Each webhook begins before any catches up.", broken: "a webhook doesn't wait for those that are starting",
		edits: []edit{{"resources/webhook/admission_startgate.go", "if a.startup.hasAdmitted && now", "if false && now"}},
		in:    "resources/webhook", test: "TestStartingWebhooksGoFirst", output: `while another webhook starts`,
	},
	{
		rule: "An outage has one notice, whichever node holds the resource.", broken: "the stored notice is ignored",
		edits: []edit{{"resources/internal/notice/notice.go", "r.isNews(o.stored)", "r.isNews(nil)"}},
		in:    "resources/internal/notice", test: "TestNotices", output: `published "auth_failed auth_failed`,
	},
	{
		rule: "An event that blocks others has a notice.", broken: "a blocked key is silent",
		edits: []edit{{"resources/webhook/lane_doubt.go", "l.spec.Ordering != orderNone && d.key != d.ref", "false"}},
		in:    "resources/webhook", test: "TestEventsThatBlockOthers", output: `want a blocker: true`,
	},
	{
		rule: "A webhook has not recovered while a key is blocked.", broken: "another key's delivery ends the notice",
		edits: []edit{{"resources/webhook/status.go", "if s.blocker.delivery == nil {", "if true {"}},
		in:    "resources/webhook", test: "TestBlockedKeysAreReported", output: `published "recovered`,
	},
	{
		rule: "A notice survives the crash of its node.", broken: "the next holder takes it as published",
		edits: []edit{{"resources/internal/notice/notice.go", "o.stored = r\n", "o.stored, r.Pending = r, false\n"}},
		in:    "resources/internal/notice", test: "TestNotices", output: `published "", want`,
	},
	{
		rule: "Only a success is a recovery.", broken: "the state before the first poll counts",
		edits: []edit{{"resources/internal/notice/watcher.go", "!w.started || ", ""}},
		in:    "resources/internal/notice", test: "TestNotices", output: `published "auth_failed recovered`,
	},
	{
		rule: "An operator request is applied once.", broken: "the holder that follows does it again",
		edits: []edit{{"resources/webhook/lane_ask.go", "return a.Rev == ask.Rev })", "return a.Rev < 0 })"}},
		in:    "resources/webhook", test: "TestOperatorRequestsAreAppliedOnce", output: `the next holder did it again`,
	},
	{
		rule: "A spec that is put again enables a webhook that was disabled.", broken: "the webhook stays disabled",
		edits: []edit{{"resources/webhook/lane_persist.go", "c.Disabled.Spec >= l.specRev", "c.Disabled.Spec <= l.specRev"}},
		in:    "resources/webhook", test: "TestDisabledWebhookKeepsEverything", output: `after the spec was put again`,
	},
	{
		rule: "An event has the same time in every attempt.", broken: "a holder that follows gives it another time",
		edits: []edit{{"resources/webhook/lane_persist.go", "Key: d.key, First: d.firstAttemptAt,", "Key: d.key,"}},
		in:    "resources/webhook", test: "TestTimeOfAnEventStaysTheSame", output: `after a crash`,
	},
	{
		rule: "A replay resends delivered events, and skips no undelivered one.", broken: "the log is taken up further on",
		edits: []edit{{"resources/webhook/lane_ask.go", "if after.Compare(taken) > 0 {", "if after.Rev < 0 {"}},
		in:    "resources/webhook", test: "TestOperatorsDecide$", output: `was done`,
	},
	{
		rule: "A replay keeps the order within each key.", broken: "all waiting events are sent at once",
		edits: []edit{{"resources/webhook/lane_ask.go", "l.active[d.ref] == nil && l.isFirstOfKey(d)", "l.active[d.ref] == nil"}},
		in:    "resources/webhook", test: "TestOperatorsDecideAboutAllThatWaits", output: `want the first of each`,
	},
	{
		rule: "An event can't choose the host.", broken: "the spec is not checked for that",
		edits: []edit{{"resources/internal/placeholder/url.go", "if !HasFixedHost(u.Template) {", "if false {"}},
		in:    "resources/webhook", test: "TestTemplatesAreChecked", output: `choose the host`,
	},
	{
		rule: "A gateway's time-out is in doubt.", broken: "a gateway's timeout counts as a refusal",
		edits: []edit{{"resources/webhook/spec.go", `StatusesOf("504", "524")`, `StatusesOf("524")`}},
		in:    "resources/webhook", test: "TestVerdicts", output: `504`,
	},
	{
		rule: "A webhook names the statuses that mean doubt.", broken: "in_doubt_status is ignored",
		edits: []edit{{"resources/webhook/sender.go", "s.spec.InDoubtStatus,", "defaultSpec().InDoubtStatus,"}},
		in:    "resources/webhook", test: "TestVerdicts", output: `502.in.in_doubt_status`,
	},
	{
		rule: "Events that a webhook has not consumed are retained, even if it has never run.", broken: "a webhook that never ran starts at the end of the log",
		edits: []edit{{"resources/webhook/ledger.go", "case fields.Start == startOldest:\n		n.After = events.Position{}", "case fields.Start == startOldest:"}},
		in:    "resources/trim", test: "TestUnreadEventsAreKept", output: `there are the events`,
	},
	{
		rule: "Events that a webhook has not consumed are retained, even while its spec is invalid.", broken: "the topics of the last good spec are forgotten",
		edits: []edit{{"resources/webhook/ledger.go", "return []Need{n, *cursor}", "return []Need{n}"}},
		in:    "resources/trim", test: "TestUnreadEventsAreKept", output: `there are the events`,
	},
	{
		rule: "Events that a ledger refers to are retained.", broken: "in-flight events are not retained",
		edits: []edit{{"resources/webhook/ledger.go", "e.Refs = append(e.Refs, f.Event)", "_ = f"}},
		in:    "resources/trim", test: "TestLedgerEventsAreKeptUntilMaxRetention", output: `there are the events`,
	},
	{
		rule: "A webhook that is pruned and put back continues.", broken: "a prune counts as a removal",
		edits: []edit{{"resources/webhook/loop_resume.go", " && !origin.IsPruned(stored)", ""}},
		in:    "resources/webhook", test: "TestWebhookThatIsPutAgain", output: `1 events were sent`,
	},
	{
		rule: "A webhook that is pruned and put back continues.", broken: "a webhook that never ran starts at its return",
		edits: []edit{{"resources/webhook/loop_resume.go", "origin.Mark.Created != 0 &&", "false &&"}},
		in:    "resources/webhook", test: "TestWebhookThatIsPrunedBeforeItRuns", output: `want the last 3`,
	},
	{
		rule: "Skipped events are shown until they are replayed.", broken: "a replay leaves the skipped range",
		edits: []edit{{"resources/webhook/lane_ask.go", "\tl.history.removeSkips(after, until)\n", ""}},
		in:    "resources/webhook", test: "TestSkippedEventsAreShownUntilTheyAreReplayed", output: `the skipped ranges are`,
	},
	{
		rule: "A replay of a range leaves the rest of the log consumed.", broken: "the cursor of a replay counts as the furthest",
		edits: []edit{{"resources/webhook/ledger.go", "return c.Rerun.Taken", "return c.At"}},
		in:    "resources/webhook", test: "TestDuringTheReplayOfARange", output: `want one event`,
	},
	{
		rule: "A webhook that is pruned and put back continues.", broken: "a second prune forgets the first",
		edits: []edit{{"internal/control/origin.go", "ops[i].Value = old.Value", "_ = ops[i]"}},
		in:    "resources/webhook", test: "TestWebhookThatIsPrunedBeforeItRuns", output: `want the last 3`,
	},
	{
		rule: "Unanswered requests count towards a trial on another node.", broken: "the node learns of no unanswered request",
		edits: []edit{{"resources/webhook/loop.go", "lp.lane.throttle.recordAnswer(r.outcome.err, now)", "_ = now"}},
		in:    "resources/webhook", test: "TestUnansweredRequestsAreReported", output: `want an unanswered`,
	},
	{
		rule: "The next holder tests a silent receiver.", broken: "a moved webhook waits for its schedule",
		edits: []edit{{"resources/webhook/lane_persist.go", "l.throttle.resumeOutage(now)\n\t}", "_ = now\n\t}"}},
		in:    "resources/webhook", test: "TestNextHolderTestsASilentReceiver", output: `want 1 events`,
	},
}
