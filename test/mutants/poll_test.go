package mutants

// pollMutants break the rules of resources/httppoll, resources/source, and the packages that only they use.
var pollMutants = []mutant{
	{
		rule: "A stream's position advances only when the sink has the events.", broken: "an interrupted delivery counts",
		edits: []edit{
			{"resources/httppoll/stream.go", "out.feed.Flush(); err != nil {", "out.feed.Flush(); err != nil && false {"},
			{"resources/httppoll/store.go", " && s.recordAt <= settled", ""},
		},
		in: "resources/httppoll", test: "TestStreamPositionWaitsForTheSink", output: `resumes after`,
	},
	{
		rule: "An upgrade delivers no item again whose text is now read differently.", broken: "the ids of earlier releases are ignored",
		edits: []edit{{"resources/httppoll/legacy.go", "segments[0].number < d.record.OwnFrom", "segments[0].number == 0"}},
		in:    "resources/httppoll", test: "TestUpgradeDeliversNothingAgain", output: `poll 1 delivered`,
	},
	{
		rule: "An id of an earlier release stands for one item.", broken: "it hides every item that would have had it",
		edits: []edit{{"resources/httppoll/legacy.go", " && !d.isKnown(adopted)", ""}},
		in:    "resources/httppoll", test: "TestUpgradeDeliversNothingAgain", output: `poll 3 delivered`,
	},
	{
		rule: "The expansion of XML entities is bounded.", broken: "entities cost nothing",
		edits: []edit{{"resources/httppoll/xml_repair.go", "x.budget -= len(value)", "x.budget -= 0"}},
		in:    "resources/httppoll", test: "TestEntityLimits", output: `want more than`,
	},
	{
		rule: "A table with an unclear header is an error.", broken: "the header is guessed",
		edits: []edit{{"resources/httppoll/csv.go", "checkHeader(start, at, d)", "nil"}},
		in:    "resources/httppoll", test: "TestCSV", output: `want line 1 or line 2`,
	},
	{
		rule: "A stream that can't be resumed reports a gap.", broken: "every stream counts as resumed",
		edits: []edit{{"resources/httppoll/stream.go", "case hasCursor && !isEdited:", "case hasCursor || true:"}},
		in:    "resources/httppoll", test: "TestStreamConnections", output: `no-ids`,
	},
	{
		rule: "Different events of a stream get different ids.", broken: "a repeated id passes for a replay",
		edits: []edit{{"resources/internal/stream/event.go", "if !rising && slices", "if false && slices"}},
		in:    "resources/internal/stream", test: "TestMessageIDsAndGaps", output: `one device`,
	},
	{
		rule: "A poll's results are recorded only after the sink has accepted them.", broken: "the record is written first",
		edits: []edit{
			{"resources/httppoll/store.go", "settled := s.feed.Settled()", "settled := s.feed.Position()"},
			{"resources/httppoll/delivery.go", "if err := d.memory.AwaitSink(d.feed.Flush); err", "if err := errors.Join(d.store.saveRecord(rec, nil), d.feed.Flush()); err"},
		},
		in: "resources/httppoll", test: "TestEndBetweenSinkAndRecord", output: `the first holder|the receiver got`,
	},
	{
		rule: "A cursor advances only at the end of a successful poll.", broken: "the cursor advances as soon as it is known",
		edits: []edit{{"resources/httppoll/pagination.go", "more, err = r.spec.advancePager(w, p)\n", "more, err = r.spec.advancePager(w, p)\nr.out.store.record.Cursor = w.Cursor\n"}},
		in:    "resources/httppoll", test: "TestCursor", output: `step 2`,
	},
	{
		rule: "A signed request has the time at which it is sent.", broken: "a signature has the time of the poll's start",
		edits: []edit{{"resources/internal/paging/request.go", "values.Time = time.Now()", "_ = time.Now()"}},
		in:    "resources/httppoll", test: "TestEachPageIsSigned", output: `did not increase`,
	},
	{
		rule: "Time windows adjoin.", broken: "the cursor has the time of the response",
		edits: []edit{{"resources/httppoll/page.go", "= w.StartedAt(),", "= time.Now(),"}},
		in:    "resources/httppoll", test: "TestTimeWindowsAdjoin", output: `want two that adjoin`,
	},
	{
		rule: "An error shows nothing that is computed from a secret.", broken: "a signature in a header is not recorded",
		edits: []edit{{"resources/internal/placeholder/filler.go", "return []string{text}", "return nil"}},
		in:    "resources/internal/placeholder", test: "TestSignaturesAreHidden", output: `want it masked`,
	},
	{
		rule: "A poll goes through each page once.", broken: "a link back is followed",
		edits: []edit{{"resources/internal/paging/pager.go", "case seenAt > 0 && seenAt <= pg.Number, isRepeat:", "case isRepeat:"}},
		in:    "resources/httppoll", test: "TestPages", output: `link in circles`,
	},
	{
		rule: "A cursor never passes an unread page.", broken: "the cursor advances at max_pages",
		edits: []edit{{"resources/httppoll/pagination.go", "&& r.hasAdvanced):", "&& r.hasAdvanced):\nr.record.Cursor, r.record.progress = w.Cursor, progress{}"}},
		in:    "resources/httppoll", test: "TestPagesBeyondTheLimit", output: `delivered`,
	},
	{
		rule: "Only cursor.invalid_when drops a cursor.", broken: "every refusal drops the cursor",
		edits: []edit{{"resources/httppoll/cursor.go", "; !invalid {", "; !invalid && !failed {"}},
		in:    "resources/httppoll", test: "TestInvalidCursor", output: `delivered`,
	},
	{
		rule: "skip_existing skips no new item.", broken: "a resumed first pass skips everything",
		edits: []edit{{"resources/httppoll/delivery.go", " && d.anchored && p.Page > d.record.PagesRead", ""}},
		in:    "resources/httppoll", test: "TestSkipExistingPages", output: `delivered`,
	},
	{
		rule: "Malformed XML is never cut short.", broken: "a stray end tag closes any element",
		edits: []edit{{"resources/httppoll/xml.go", "if needsEnd {", "if needsEnd && depth == 0 {"}},
		in:    "resources/httppoll", test: "TestXMLStructure", output: `<item>`,
	},
	{
		rule: "A job runs once at each of its times, whoever holds it.", broken: "the record's whole seconds are taken as they are",
		edits: []edit{{"resources/internal/polling/schedule.go", "s.nextTick(last.Add(time.Second))", "s.nextTick(last)"}},
		in:    "resources/internal/polling", test: "TestFirst", output: `polled at its time, to the second`,
	},
	{
		rule: "An item of the previous list stays in the dedupe window.", broken: "a listed item is evicted early",
		edits: []edit{{"resources/httppoll/dedupe.go", "<= w.ttl+w.ttl/2", "<= w.ttl/2"}, {"resources/httppoll/dedupe.go", "for w.stale > 0 && (len", "for (len"}},
		in:    "resources/httppoll", test: "TestWindow", output: `is not known`,
	},
	{
		rule: "The poll time depends on the name of the resource.", broken: "the poll time depends on the start of the run",
		edits: []edit{{"resources/internal/polling/schedule.go", "p.phase = time.Duration(name % uint64(interval))", "p.phase = time.Duration(now.UnixNano()) % interval"}},
		in:    "resources/internal/polling", test: "TestPhaseIsSpreadAndStays", output: `after it moved|χ²`,
	},
	{
		rule: "A source never changes a resource that it does not own.", broken: "a source owns resources that a user has changed",
		edits: []edit{{"internal/control/manager.go", "exact := s.isMarked() && hasDigest(spec, digest)", "exact := s.isMarked()"}},
		in:    "resources/source", test: "TestSourceTouchesNothingElse", output: `changed by hand`,
	},
	{
		rule: "A source removes at most max_removal in one poll.", broken: "max_removal is ignored",
		edits: []edit{{"resources/internal/paging/removals.go", "(n, known, r.Max)", "(n, known, 1)"}},
		in:    "resources/source", test: "TestSourceRefusesMassRemoval", output: `there is`,
	},
	{
		rule: "A stored cursor never passes a rejected item.", broken: "the record is stored while items wait",
		edits: []edit{{"resources/httppoll/store.go", " && s.recordAt <= settled", ""}},
		in:    "resources/httppoll", test: "TestRejectedMessagesOfPolls", output: `the sink has`,
	},
	{
		rule: "A list that has moved past the last one has a gap.", broken: "lists are not compared",
		edits: []edit{{"resources/httppoll/poll.go", "r.compareListing(ids)\n", ""}},
		in:    "resources/httppoll", test: "TestListThatHasMovedOn", output: `want \d gaps`,
	},
	{
		rule: "Event ids without an order are no evidence of a resume.", broken: "any id resumes",
		edits: []edit{{"resources/internal/stream/event.go", "jumped = !ids.ObserveResume(i.last, e.ID) && !(opaque && i.refuses)", "jumped = !ids.ObserveResume(i.last, e.ID) && !opaque"}},
		in:    "resources/internal/stream", test: "TestMessageIDsAndGaps", output: `one random id`,
	},
	{
		rule: "Another account never inherits a position.", broken: "a position passes to another account",
		edits: []edit{{"internal/control/account.go", `stored.Account == "" ||`, `stored.Account != "" ||`}},
		in:    "kinds", test: "TestFeedsThatArePutBack", output: `for another account`,
	},
	{
		rule: "A feed that is pruned and put back reports a gap if it can't replay.", broken: "a pruned feed counts as new",
		edits: []edit{{"resources/internal/pipeline/gap.go", "origin.Pruned != 0", "origin.Pruned < 0"}},
		in:    "kinds", test: "TestFeedsThatArePutBack", output: `pruned: got`,
	},
	{
		rule: "A body is skipped only if it can have no effect.", broken: "a repeat hides an error in the headers",
		edits: []edit{{"resources/httppoll/identity.go", " || !s.Error.Empty()", ""}},
		in:    "resources/httppoll", test: "TestRepeatedBodyWithOtherHeaders", output: `error is "ready"`,
	},
	{
		rule: "A poll sends no cursor that has passed waiting messages.", broken: "the newest cursor is always sent",
		edits: []edit{{"resources/httppoll/backlog.go", "case held == 0, b.isStuck(held):", "case held >= 0:"}},
		in:    "resources/httppoll", test: "TestRejectedMessagesOfPolls", output: `an_edit`,
	},
	{
		rule: "A poll sends no unsettled cursor as a page token.", broken: "the next page is always requested",
		edits: []edit{{"resources/httppoll/pagination.go", " && w.IsAtCursor():", " && false:"}},
		in:    "resources/httppoll", test: "TestRejectedMessagesOfPolls", output: `the_cursor_is_the_page_token`,
	},
	{
		rule: "The next run looks for the messages that a page token has passed.", broken: "only a cursor puts them at risk",
		edits: []edit{{"resources/httppoll/pagination.go", "b.passPage()", ""}},
		in:    "resources/httppoll", test: "TestRejectedMessagesOfPolls", output: `a_page_token_that_confirms`,
	},
	{
		rule: "One bad item doesn't block a poll.", broken: "a held cursor is never passed",
		edits: []edit{{"resources/httppoll/backlog.go", "case held == 0, b.isStuck(held):", "case held == 0:"}},
		in:    "resources/httppoll", test: "TestRejectedMessagesOfPolls", output: `the_end_of_a_full_page`,
	},
	{
		rule: "Messages that a stop has discarded are reported.", broken: "the next run forgets them",
		edits: []edit{{"resources/httppoll/store.go", "s.leftovers.load(r.Value)", "_ = r"}},
		in:    "resources/httppoll", test: "TestRejectedMessagesOfPolls", output: `listed_only_once`,
	},
	{
		rule: "Delivered items don't hide the gap of a list.", broken: "an interrupted poll's items count as an overlap",
		edits: []edit{{"resources/httppoll/listing.go", " && !previous.Interrupted", ""}},
		in:    "resources/httppoll", test: "TestListGapIsNotHiddenByItems", output: `two-pages`,
	},
	{
		rule: "The events that a stop discards are counted.", broken: "every stream counts as replaying",
		edits: []edit{{"resources/httppoll/stream.go", "out.feed.SetReplays(now", "out.feed.SetReplays(true || now"}},
		in:    "resources/httppoll", test: "TestStopCountsTheEventsOfAStream", output: `want 1 as stopped`,
	},
	{
		rule: "The gap of a stream lasts until its first item.", broken: "it ends when the stream opens",
		edits: []edit{{"resources/httppoll/stream.go", "held, pipeline.QuietWait,", "held, 0,"}},
		in:    "resources/httppoll", test: "TestGapOfAQuietStream", output: `a gap without from`,
	},
	{
		rule: "No item of the last poll is forgotten.", broken: "the window has only dedupe.max items",
		edits: []edit{{"resources/httppoll/dedupe.go", "for w.stale > 0 && (len", "for (len"}},
		in:    "resources/httppoll", test: "TestListLongerThanDedupeMax", output: `poll 1 delivered`,
	},
	{
		rule: "A short response makes the window forget nothing.", broken: "the window shrinks with the list",
		edits: []edit{{"resources/httppoll/dedupe.go", "max(listed, last-added)", "listed"}},
		in:    "resources/httppoll", test: "TestListLongerThanDedupeMax", output: `poll 4 delivered`,
	},
	{
		rule: "A truncated table is an error.", broken: "every short row is padded",
		edits: []edit{{"resources/httppoll/csv_table.go", " && !t.lengths[n]:", " && false:"}},
		in:    "resources/httppoll", test: "TestTruncatedCSV", output: `cut short`,
	},
	{
		rule: "A large body is not parsed at once.", broken: "the children of a large element stay parsed",
		edits: []edit{{"resources/httppoll/xml_lazy.go", "r.format == nil ||", "true ||"}},
		in:    "resources/httppoll", test: "TestLargeBodyStaysUnparsed", output: `xml: a body`,
	},
	{
		rule: "Large responses take turns.", broken: "a response needs no reservation",
		edits: []edit{{"resources/internal/polling/body.go", "x.stream.Memory != nil {", "false {"}},
		in:    "resources/httppoll", test: "TestLargeBodyWaitsForMemory", output: `want "waiting"`,
	},
	{
		rule: "A source removes no entry that has moved to another page.", broken: "one pass proves an absence",
		edits: []edit{{"resources/internal/paging/removals.go", "count >= minAbsences", "count >= 1"}},
		in:    "resources/source", test: "TestShiftedEntriesStay", output: `poll 1`,
	},
	{
		rule: "A source removes nothing while a response names an unread page.", broken: "the spec alone decides where a list ends",
		edits: []edit{{"resources/source/pass.go", "l.unread = s.Pagination.CheckLastPage(current, p.env.Page)", ""}},
		in:    "resources/source", test: "TestUnreadPagesPreventRemovals", output: `there is c=1 d=1`,
	},
	{
		rule: "No cursor passes the pages behind an error with the status 200.", broken: "every empty page ends a list",
		edits: []edit{{"resources/internal/paging/end.go", "if pg.Number == 1 ||", "if pg.Number >= 1 ||"}},
		in:    "resources/httppoll", test: "TestErrorIsNoLastPage", output: `the cursor "moved"`,
	},
	{
		rule: "A change of a diff is stored before it is sent.", broken: "it is stored only when the sink has it",
		edits: []edit{{"resources/httppoll/diff.go", "d.store.writeSettled(d.store.held, nil); err != nil", "error(nil); err != nil"}},
		in:    "resources/httppoll", test: "TestDiffAfterACrash", output: `the same id`,
	},
	{
		rule: "A diff removes nothing while pages remain unread.", broken: "the end of a pass counts as the end of the list",
		edits: []edit{{"resources/httppoll/diff.go", "if unread != nil {", "if unread != nil && false {"}},
		in:    "resources/httppoll", test: "TestDiff", output: `removed b`,
	},
	{
		rule: "A diff ends with an entity's last state, also if a rejected change arrives late.", broken: "the state is not sent again",
		edits: []edit{{"resources/httppoll/diff_entities.go", "if c.Overtakes {", "if false {"}},
		in:    "resources/httppoll", test: "TestDiffEndsWithTheLastStateAfterRejections", output: `want changed a=2`,
	},
}
