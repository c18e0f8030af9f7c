package mutants

// redisMutants break the rules of resources/redis, resources/internal/redisconn and the redis sink.
var redisMutants = []mutant{
	{
		rule: "A full server loses no element of a list.", broken: "elements are removed by position",
		edits: []edit{{"resources/redis/list_full.go", `commands[i] = []any{"LREM", list, direction, element}`, `commands[i], _ = []any{"LPOP", list}, element`}},
		in:    "resources/redis", test: "TestFullServerKeepsUndeliveredElements", output: `want 2`,
	},
	{
		rule: "Nothing is requeued after the trust deadline.", broken: "trust is not asked about",
		edits: []edit{{"resources/redis/list.go", "if err := fence.Cause(r.claim.Held); err != nil {", "if err := error(nil); err != nil {"}},
		in:    "resources/redis", test: "TestListAfterAnEnd", output: `a holder whose trust was over left`,
	},
	{
		rule: "A forbidden redis channel affects only its own resource.", broken: "an error answer ends the connection",
		edits: []edit{{"resources/redis/hub.go", "err = h.handleErrorReply(l, err)", "_ = h.handleErrorReply"}},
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
		in:    "resources/redis", test: "TestConfirmationOutOfDate", output: `after answer 1 it is live: true`,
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
		edits: []edit{
			{"resources/redis/stream.go", "c.moveTo(at, added)", "c.at, c.added, c.initialized = at, added, true"},
			{"resources/redis/stream.go", "return c.persist(writeCtx, true)", "return nil"},
		},
		in: "resources/redis", test: "TestStreamIsReadOn", output: `no event`,
	},
	{
		rule: "A stop is not reported as a lost connection.", broken: "reconnects watch a derived context",
		edits: []edit{{"resources/redis/own_conn.go", "return f.connector.Run(f.ctx,", "ctx, stop := context.WithCancel(f.ctx)\ndefer stop()\nreturn f.connector.Run(ctx,"}},
		in:    "resources/redis", test: "TestStopIsNoLostConnection", output: `want no failure for a stop`,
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
		edits: []edit{{"resources/redis/cursor.go", "case s.first.compare(c.at) > 0 &&", "case s.first.compare(c.at) > 99 &&"}},
		in:    "resources/redis", test: "TestMissing", output: `want "may have been trimmed"`,
	},
	{
		rule: "Lengths that a redis server announces are checked before allocation.", broken: "arrays may have any number of elements",
		edits: []edit{{"resources/internal/redisconn/limits.go", " || n > int64(maxElements-c.elements)", ""}},
		in:    "resources/internal/redisconn", test: "TestWireRefuses", output: `want elements`,
	},
	{
		rule: "No error contains a password.", broken: "the server's error is reported in full",
		edits: []edit{{"resources/internal/redisconn/dial.go", "&ReplyError{Code: code, login: true", "&ReplyError{Code: code, Text: err.Error(), login: true"}},
		in:    "resources/internal/redisconn", test: "TestPasswordIsNotRepeated", output: `beginning with: 'hush'`,
	},
	{
		rule: "A connection leaves a master that the sentinels have replaced.", broken: "the connection stays open",
		edits: []edit{{"resources/internal/redisconn/sentinel.go", "func() { _ = conn.wire.Close() }", "func() {}"}},
		in:    "resources/redis", test: "TestPlannedFailover", output: `never backing_off|no event|with error`,
	},
	{
		rule: "A lagging sentinel does not lead to the old master.", broken: "every sentinel counts alike",
		edits: []edit{{"resources/internal/redisconn/sentinel_watcher.go", "cmp.Or(first, second) < 0", "cmp.Or(first, second) < -1"}},
		in:    "resources/internal/redisconn", test: "TestConfirmMaster", output: `the old master was confirmed`,
	},
	{
		rule: "A master is not confirmed while a replica is being promoted.", broken: "the promotion is not awaited",
		edits: []edit{{"resources/internal/redisconn/sentinel.go", "c.tenure.ctx.Err() != nil || !w.isPromoting()", "true"}},
		in:    "resources/internal/redisconn", test: "TestConfirmMaster", output: `the old master was confirmed`,
	},
	{
		rule: "A master is confirmed only after every connected sentinel has answered.", broken: "a slow sentinel is skipped",
		edits: []edit{{"resources/internal/redisconn/sentinel.go", "w.askConnectedSentinels(ctx)", "w.askSentinels(ctx, time.Now())"}},
		in:    "resources/internal/redisconn", test: "TestConfirmationAwaitsASlowSentinel", output: `before the leader had answered`,
	},
	{
		rule: "The sink repeats a batch that it wrote to a replaced master.", broken: "the sentinels are not asked",
		edits: []edit{{"resources/internal/sink/redis.go", "if len(failed) < len(writes) {", "if len(failed) < 0 {"}},
		in:    "resources/internal/sink", test: "TestRedisPlannedFailover", output: `the new master has`,
	},
	{
		rule: "A gap covers what was published to a new master before drm learned of it.", broken: "the gap begins at the old master's last pong",
		edits: []edit{{"resources/redis/hub.go", "\th.backdateLoss(l)\n", ""}},
		in:    "resources/redis", test: "TestGapCoversTheFailover", output: `want it to cover`,
	},
	{
		rule: "A cluster stays usable without the member in url.", broken: "the members are not remembered",
		edits: []edit{{"resources/internal/redisconn/cluster.go", "w.members = members", "_ = members"}},
		in:    "resources/internal/redisconn", test: "TestDialFallsBackToAnotherMember", output: `connected to the frozen member`,
	},
	{
		rule: "Key events come from every master, and other messages arrive once.", broken: "every subscription takes every message",
		edits: []edit{{"resources/redis/keyevents.go", "\tf := s.feed\n\tif f.keyEvents == nil ||", "\tf := s.feed\n\tif f != nil {\n\t\treturn true\n\t}\n\tif f.keyEvents == nil ||"}},
		in:    "resources/redis", test: "TestKeyEventsOfACluster", output: `want (bar|a|plain)`,
	},
	{
		rule: "Key events follow a change of the masters.", broken: "the masters are listed only once",
		edits: []edit{{"resources/redis/subscription.go", "\t\t\tf.followMasters()\n", ""}},
		in:    "resources/redis", test: "TestKeyEventsFollowAFailover", output: `no event`,
	},
	{
		rule: "A resource shows that it may miss key events.", broken: "the error is not reported",
		edits: []edit{{"resources/redis/keyevents.go", "k.err = err", "k.err = nil"}},
		in:    "resources/redis", test: "TestKeyEventsWithoutPermission", output: `with error <nil>`,
	},
	{
		rule: "A sink without MULTI writes each message once.", broken: "commands that ran count as failed",
		edits: []edit{{"resources/internal/sink/redis.go", "\t\tt.noTx = isForbidden(err)\n\t\treturn results", "\t\treturn slices.Repeat([]any{err}, len(results))"}},
		in:    "resources/internal/sink", test: "TestRedisWithoutTransactions", output: `an attempt on the stream failed`,
	},
	{
		rule: "A sink without MULTI repeats only what was refused.", broken: "the whole batch is repeated",
		edits: []edit{{"resources/internal/sink/redis.go", "if len(left) == len(batch) {", "if len(left) > 0 {"}},
		in:    "resources/internal/sink", test: "TestRedisResumesABatch", output: `want each message once`,
	},
	{
		rule: "The stream entry of a gap is marked.", broken: "the field is missing",
		edits: []edit{{"resources/internal/sink/redis.go", "add = append(add, \"gap\", \"true\")", "_ = add"}},
		in:    "resources/internal/sink", test: "TestRedisMarksGaps", output: `the field gap is`,
	},
}
