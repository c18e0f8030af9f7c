package mutants

// Notices of failures and recoveries.
var noticeMutants = []mutant{
	{
		rule: "An outage has one notice, whichever node holds the resource.", broken: "the stored notice is ignored",
		edits: []edit{{"internal/notice/outbox.go", "r.isNews(o.stored)", "r.isNews(nil)"}},
		in:    "internal/notice", test: "TestNotices", says: `published "auth_failed auth_failed`,
	},
	{
		rule: "A notice survives the crash of its node.", broken: "the next holder takes it as published",
		edits: []edit{{"internal/notice/outbox.go", "o.stored = r\n", "o.stored, r.Pending = r, false\n"}},
		in:    "internal/notice", test: "TestNotices", says: `published "", want`,
	},
	{
		rule: "Only a success is a recovery.", broken: "the state before the first poll counts",
		edits: []edit{{"internal/notice/watcher.go", "!w.started || ", ""}},
		in:    "internal/notice", test: "TestNotices", says: `published "auth_failed recovered`,
	},
}
