package mutants

// helpersMutants break the rules of internal/node/logs, internal/specs/secrets and internal/base.
var helpersMutants = []mutant{
	{
		rule: "A line that is too long is not kept.", broken: "an oversized line is buffered to its end",
		edits: []edit{{"internal/base/text/lines.go", "			line = nil\n", "			line = append(line, part...)\n"}},
		in:    "internal/base/text", test: "TestLongLineTakesNoMemory", output: `bytes were taken`,
	},
	{
		rule: "The log's queue is bounded.", broken: "the queue keeps every line",
		edits: []edit{{"internal/node/logs/queue.go", "len(q.waiting) >= queueLength {", "false {"}},
		test:  "TestQueueDrops", output: `0 records were dropped`, in: "internal/node/logs",
	},
	{
		rule: "A key in the path of a url is always masked.", broken: "paths are shown as they are",
		edits: []edit{{"internal/base/mask/mask.go", `if part != "" && !harmlessSegment().MatchString(part) {`, "if part == Placeholder {"}},
		in:    "internal/base/mask", test: "TestURL", output: `services/T00000000`,
	},
	{
		rule: "A secret that a server repeats is not shown.", broken: "the text of servers is left as it is",
		edits: []edit{{"internal/specs/secrets/secrets.go", "	return last.hidden", "	return text"}},
		in:    "cmd/drm", test: "TestNoOutputShowsAnEchoedSecret", output: `the log shows a secret`,
	},
	{
		rule: "Output is linear in the size of the data.", broken: "deep data is indented",
		edits: []edit{{"internal/base/scan/depth.go", "added > int64(len(b))+freeIndentation", "added < 0"}},
		in:    "internal/base/scan", test: "TestIndentIsLinear", output: `want them unchanged`,
	},
}
