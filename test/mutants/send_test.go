package mutants

// Sending: what may leave a node on behalf of a resource, and what may be said of it.
var sendMutants = []mutant{
	{
		rule: "A request leaves once at the most.", broken: "one that had no answer is sent again on another connection",
		edits: []edit{{
			"resources/post/conn.go", "	case err != nil:\n		return nil, late(ctx, err)\n	}\n	if len(r.body) > 0 {",
			"	case err != nil:\n		return nil, untaken{late(ctx, err)}\n	}\n	if len(r.body) > 0 {",
		}},
		in: "resources/webhook", test: "TestNoAnswer", says: `verdict 0, .* want 3`, short: true,
	},
	{
		rule: "What a connection ended before is in no doubt.", broken: "that there was one counts",
		edits: []edit{{
			"resources/post/conn.go", "	case err != nil:\n		return nil, untaken{late(ctx, err)}", "	case err != nil:\n		return nil, late(ctx, err)",
		}},
		in: "resources/webhook", test: "TestKeptConnectionDies", says: `verdict 3, .* want 1`,
	},
	{
		rule: "With HTTP/2 a server says what it has not looked at.", broken: "nobody listens",
		edits: []edit{{"resources/post/http2.go", "return nil, untaken{err}", "return nil, err"}},
		in:    "resources/webhook", test: "TestHTTP2Once", says: `verdict 3, .* want 1`,
	},
	{
		rule: "What was certainly not sent is in no doubt.", broken: "a failed write hides the GOAWAY",
		edits: []edit{{"resources/post/http2.go", "NewClientConn(readToEnd{c})", "NewClientConn(c)"}},
		in:    "resources/post", test: "TestGoAwayIsReadAfterAWriteHasFailed", says: `known not to be taken: false`,
	},
	{
		rule: "What was certainly not sent is in no doubt.", broken: "every failure counts as sent",
		edits: []edit{{"resources/post/once.go", "return nil, !errors.As(err, &none), err", "return nil, err != nil || errors.As(err, &none), err"}},
		in:    "resources/webhook", test: "TestNoConnection", says: `verdict 3, .* want 0`,
	},
	{
		rule: "A redirect is a refusal.", broken: "it counts as taken",
		edits: []edit{{"resources/webhook/sender.go", "if a.Status/100 == 2 {", "if a.Status/100 == 2 || a.Status/100 == 3 {"}},
		in:    "resources/webhook", test: "TestRedirects", says: `verdict 1, .* want 2`,
	},
	{
		rule: "A gateway's time-out is in doubt.", broken: "it is a refusal like others",
		edits: []edit{{"resources/webhook/sender.go", "timedOut(a.Status) {", "timedOut(-a.Status) {"}},
		in:    "resources/webhook", test: "TestVerdicts", says: `504`,
	},
	{
		rule: "Nothing is sent once trust is over by the clock.", broken: "the body does not ask the clock",
		edits: []edit{
			{"resources/post/conn.go", "	if err := resources.Cause(ctx); err != nil {\n		return nil, err\n	}\n	if len(body)", "	if len(body)"},
		},
		in: "resources/webhook", test: "TestTrustEndsByTheClock", says: `the body .* arrived`,
	},
	{
		rule: "Nothing is sent once trust is over by the clock.", broken: "a batch for NATS is sent to its end",
		edits: []edit{{"sink/nats.go", "if results[i] = resources.Cause(ctx); results[i] != nil {", "if results[i] = nil; results[i] != nil {"}},
		in:    "sink", test: "TestNATSTrustEndsAmidABatch", says: `messages were published`,
	},
	{
		rule: "A time limit takes nothing from trust.", broken: "a limited context asks its own clock alone",
		edits: []edit{{"resources/context.go", "cmp.Or(a.parent.Err(), a.Context.Err())", "a.Context.Err()"}},
		in:    "resources/webhook", test: "TestTrustEndsByTheClock", says: `the body .* arrived`,
	},
	{
		rule: "The guard judges each address at each dial.", broken: "the dialer does not ask it",
		edits: []edit{{"resources/guard.go", "if err := g.control(network, address, &n); err != nil {", "if err := error(nil); err != nil {"}},
		in:    "resources/webhook", test: "TestGuard", says: `verdict \d, .* want 0, excluded`,
	},
	{
		rule: "A signature is of this attempt: it covers the time.", broken: "the timestamp is left out of what is signed",
		edits: []edit{{"resources/post/sign.go", `[]byte(id+"."+timestamp+".")`, `[]byte(id+".")`}},
		in:    "resources/post", test: "TestSignatures|TestReferenceVerifies", says: `no matching signature|headers map`,
	},
	{
		rule: "An expression always ends.", broken: "loops cost nothing",
		edits: []edit{{"resources/expression_cost.go", "pay(&n.Node, func(any) int { return round * element })", "_ = round"}},
		in:    "resources", test: "TestExpressionsEnd", says: `test timed out`,
	},
}
