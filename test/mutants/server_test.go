package mutants

// serverMutants break the rules of internal/base/certs and internal/node/server.
var serverMutants = []mutant{
	{
		rule: "The change stream says why a resource is unassigned now.", broken: "a reason outlasts a change of the nodes",
		edits: []edit{{"internal/control/history/history.go", "if r.holder == (nodeName{}) && !r.paused {", "if r.paused && false {"}},
		in:    "test/library", test: "TestChangeStreamFollowsWhyAResourceIsUnassigned", output: `has no line with.*requires`,
	},
	{
		rule: "No certificate of a file is lost silently.", broken: "reading stops at a damaged block",
		edits: []edit{{"internal/base/certs/certs.go", "if block == nil {", "if block == nil {\nbreak\n} else if false {"}},
		in:    "internal/base/certs", test: "TestDamagedFiles", output: `got <nil>`,
	},
	{
		rule: "Bad certificate files leave the last good certificate in use.", broken: "a failed reload replaces it",
		edits: []edit{{"internal/base/certs/reloader.go", "if err == nil {", "if true {"}},
		in:    "internal/base/certs", test: "TestReloaderKeepsTheLastGoodValue", output: `the old certificate is not in use`,
	},
	{
		rule: "A node sends its token only to a server that it has verified.", broken: "any CA in a ca.crt beside the certificate is trusted",
		edits: []edit{{"internal/node/server/trust.go", "c.CheckSignatureFrom(ca) == nil", "c != nil"}},
		in:    "internal/node/server", test: "TestNodesSendNothingToStrangers", output: `a stranger got a request`,
	},
	{
		rule: "Nodes can call each other during a renewal.", broken: "the previous certificate is forgotten",
		edits: []edit{{"internal/node/server/trust.go", "> renewalGrace {", ">= 0 {"}},
		in:    "internal/node/server", test: "TestNodesCallEachOtherDuringARenewal", output: `with only a renewed`,
	},
	{
		rule: "A stale view is reported.", broken: "the etcd check passes without contact",
		edits: []edit{{"internal/node/server/health.go", "etcd = stats.Stale", "_ = stats"}},
		test:  "TestEveryResponseReportsAStaleView", output: `/readyz`, in: "internal/node/server",
	},
	{
		rule: "A stale view is reported.", broken: "the stream reports an outage as another event",
		edits: []edit{{"internal/node/server/history.go", `s.addEvent("stale", stale)`, `s.addEvent("node", stale)`}},
		test:  "TestStreamReportsAStaleView", output: `want stale`, in: "internal/node/server",
	},
	{
		rule: "No client has the permission put without an access file.", broken: "put is among the default permissions",
		edits: []edit{{"internal/node/server/access.go", "permRead | permPublish | permOperate", "permRead | permPublish | permOperate | permPut"}},
		in:    "internal/node/server", test: "TestPutPermission", output: `no access file: PUT`,
	},
	{
		rule: "One HTTP permission grants no other.", broken: "every authenticated client has all permissions",
		edits: []edit{{"internal/node/server/authorize.go", "	case client.permissions&route.permission == 0:\n", "	case client.permissions == 0:\n"}},
		in:    "internal/node/server", test: "TestPermissionsPerClient", output: `who may "read": POST`,
	},
	{
		rule: "Every write is in the audit log.", broken: "a write that reaches no route is not logged",
		edits: []edit{{"internal/node/server/audit.go", "		client, _ := s.Access.authenticate(withTLS(r)) // anonymous after an error\n		w.by = client.name\n", "		return\n"}},
		in:    "internal/node/server", test: "TestRejectedWritesAreLogged", output: `want one line`,
	},
	{
		rule: "A comment in the access file is no token.", broken: "only whole lines are comments",
		edits: []edit{{"internal/node/server/access_file.go", "; comment >= 0 {", "; comment == 0 {"}},
		in:    "internal/node/server", test: "TestAccessFileAsPeopleWriteIt", output: `by-its-certificate" gives the entries`,
	},
	{
		rule: "A removed resource is not found.", broken: "a view that lags still shows it",
		edits: []edit{{"internal/node/server/resources.go", ", err == nil && spec.Deleted:", ":"}},
		in:    "internal/node/server", test: "TestRemovedResourceIsNotFound", output: `want 404`,
	},
	{
		rule: "A port with TLS rejects plaintext requests.", broken: "a token in clear is taken",
		edits: []edit{{"internal/node/server/authorize.go", "s.Access.Secure() && r.TLS == nil", "s.Access == nil"}},
		in:    "internal/node/server", test: "TestPlaintextIsRejected", output: `a token in clear`,
	},
	{
		rule: "A message is forwarded at most once.", broken: "a forwarded message is forwarded again",
		edits: []edit{{"internal/node/server/send.go", `&& by == "":`, ":"}},
		in:    "internal/node/server", test: "TestSend", output: `too many concurrent send requests`,
	},
}
