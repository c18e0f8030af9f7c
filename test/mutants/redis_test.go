//go:build e2e

package mutants

// redisMutants break the rules of resources/redis and resources/redisconn.
var redisMutants = []mutant{
	{
		rule: "A full server loses no element of a list.", broken: "elements are removed by position",
		edits: []edit{{"resources/redis/list.go", `commands[i] = []any{"LREM", list, direction, element}`, `commands[i], _ = []any{"LPOP", list}, element`}},
		in:    "resources/redis", test: "TestFullServerKeepsUndeliveredElements", output: `want 2`,
	},
	{
		rule: "Nothing is requeued after the trust deadline.", broken: "trust is not asked about",
		edits: []edit{{"resources/redis/list.go", "if err := resources.Cause(r.claim.Held); err != nil {", "if err := error(nil); err != nil {"}},
		in:    "resources/redis", test: "TestListAfterAnEnd", output: `a holder whose trust was over left`,
	},
	{
		rule: "A forbidden redis channel affects only its own resource.", broken: "an error answer ends the connection",
		edits: []edit{{"resources/redis/hub.go", "err = h.handleErrorReply(l, err, now)", "_ = h.handleErrorReply"}},
		in:    "resources/redis", test: "TestOneChannelIsForbidden", output: `connections were made, want 1`,
	},
	{
		rule: "A channel stays subscribed while it has a subscriber.", broken: "the first subscriber to stop unsubscribes",
		edits: []edit{{"resources/redis/hub.go", "; len(left) > 0 {", "; len(left) > 99 {"}},
		in:    "resources/redis", test: "TestSharedChannel", output: `no event`,
	},
	{
		rule: "A subscription becomes live only on its own confirmation.", broken: "the previous subscription's confirmation counts",
		edits: []edit{{"resources/redis/hub.go", "if l.unsubscribing[c.topic] == 0 && len(subs) > 0 {", "if len(subs) > 0 {"}},
		in:    "resources/redis", test: "TestConfirmationOutOfDate", output: `after answer 1 it is live: true`, short: true,
	},
	{
		rule: "A silent server is noticed.", broken: "reading has no timeout",
		edits: []edit{{"resources/redis/hub.go", "timeout := time.Duration(h.ping.Interval + h.ping.Timeout)", "timeout := 0 * time.Duration(h.ping.Interval+h.ping.Timeout)"}},
		in:    "resources/redis", test: "TestSilence", output: `never silent`,
	},
	{
		rule: "A stream resumes after the last entry that the sink accepted.", broken: "the cursor is not written at the end",
		edits: []edit{{"resources/redis/stream.go", "if f.claim.Held.Err() == nil {", "if f.claim.Held.Err() != nil {"}},
		in:    "resources/redis", test: "TestStreamAfterAnEnd", output: `want entry`,
	},
	{
		rule: "A stream resumes at its start position even if the first holder received nothing.", broken: "the start position is not stored",
		edits: []edit{{"resources/redis/stream.go", "	c.moveTo(at, added)\n	return c.persist(writeCtx, true)", "	c.moveTo(at, added)\n	c.dirty = false\n	return nil"}},
		in:    "resources/redis", test: "TestStreamIsReadOn", output: `no event`,
	},
	{
		rule: "A list element is removed only by the holder that delivered it.", broken: "changes by others are not noticed",
		edits: []edit{{"resources/redis/list.go", `[]any{"WATCH", r.processing}, []any{"LRANGE"`, `[]any{"PING"}, []any{"LRANGE"`}},
		in:    "resources/redis", test: "TestListIsChangedByAnother", output: `no event`,
	},
	{
		rule: "An ending run delivers everything that the server has already sent.", broken: "in-flight messages are not awaited",
		edits: []edit{{"resources/redis/hub.go", "since.Before(deadline) &&", "deadline.Before(since) &&"}},
		in:    "resources/redis", test: "TestStopDeliversInFlightMessages", output: `complete until`,
	},
	{
		rule: "Trimmed entries of a stream are reported.", broken: "a stream that is trimmed counts as whole",
		edits: []edit{{"resources/redis/stream.go", "case s.first.compare(c.at) > 0 &&", "case s.first.compare(c.at) > 99 &&"}},
		in:    "resources/redis", test: "TestMissing", output: `want "may have been trimmed"`, short: true,
	},
	{
		rule: "Lengths that a redis server announces are checked before allocation.", broken: "arrays may have any number of elements",
		edits: []edit{{"resources/redisconn/conn.go", " || n > int64(maxElements-c.elements)", ""}},
		in:    "resources/redisconn", test: "TestWireRefuses", output: `want elements`,
	},
	{
		rule: "No error contains a password.", broken: "the server's error is reported in full",
		edits: []edit{{"resources/redisconn/dial.go", "&ReplyError{Code: code, login: true", "&ReplyError{Code: code, Text: err.Error(), login: true"}},
		in:    "resources/redisconn", test: "TestPasswordIsNotRepeated", output: `beginning with: 'hush'`,
	},
}
