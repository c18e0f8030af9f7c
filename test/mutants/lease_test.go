package mutants

// leaseMutants break the rules of lease.
var leaseMutants = []mutant{
	{
		rule: "A process that is not a node keeps working after a restore.", broken: "a process that has called List fails after a restore",
		edits: []edit{{"lease/restore.go", "	d.followers--\n", ""}},
		in:    "test/library", test: "TestLockAfterARestore", output: `after the restore`,
	},
	{
		rule: "Only an election replaces leases.", broken: "a member that lags has leases replaced",
		edits: []edit{{"lease/election.go", "max(raftTerm, e.raftTerm)", "raftTerm"}},
		in:    "lease", test: "TestElectionsAreNoticed", output: `a member that lags`,
	},
	{
		rule: "A probe for a permission changes nothing.", broken: "the probe's deletions are executed",
		edits: []edit{{"lease/errors.go", "{Failure: ops}", "{Success: ops}"}},
		in:    "lease", test: "TestPermissionProbesChangeNothing", output: `the key is gone`,
	},
	{
		rule: "The reported expiry is that of the next connection's certificate.", broken: "a renewal goes unnoticed",
		edits: []edit{{"lease/config.go", "if err != nil {\n\t\tconfig =", "if _ = err; true {\n\t\tconfig ="}},
		in:    "lease", test: "TestCertificateExpiryFollowsTheFiles", output: `renewed in place`,
	},
	{
		rule: "Ordinary events close nothing.", broken: "a silent connection is kept",
		edits: []edit{{"lease/redial.go", "		c.setConn(working)\n", "\t\t_ = working.Close()\n"}},
		test:  "TestSilentConnectionsAreReplaced", output: `renew 1 of 1`, in: "lease",
	},
	{
		rule: "Ordinary events close nothing.", broken: "a replaced connection is closed under its calls",
		edits: []edit{{"lease/channel.go", "if conn.refs == 0 {", "if conn != c.conn && conn.refs == 1 {"}},
		test:  "TestAReplacedConnectionFinishesItsCalls", output: `closing`, in: "lease",
	},
	{
		rule: "Ordinary events close nothing.", broken: "a waiting call is checked only once",
		edits: []edit{{"lease/channel.go", "			time.AfterFunc(checkInterval, repeat)\n", ""}},
		test:  "TestAWaitingCallIsCheckedRepeatedly", output: `1 pings`, in: "lease",
	},
	{
		rule: "A process that is not a node keeps working after a restore.", broken: "only Follow accepts a restored etcd",
		edits: []edit{{"lease/restore.go", "	if d.followers == 0 {", "	if false {"}},
		test:  "TestLockAfterARestore", output: `after the restore`, in: "test/library",
	},
	{
		rule: "Another boot id proves nothing.", broken: "another boot id proves a reboot",
		edits: []edit{{"lease/life.go", "while it still runs.\n		return cluster.Unknown", "while it still runs.\n		return cluster.Dead"}},
		test:  "TestJudge", output: `perhaps a clone`, in: "lease",
	},
	{
		rule: "ListChanges reports that changes were compacted.", broken: "a listing replaces the compacted changes",
		edits: []edit{{"lease/watch.go", "keys.changesOnly && ", "false && "}},
		in:    "lease", test: "TestListChanges", output: `after a compaction`,
	},
	{
		rule: "Each read in a batch gets its own keys.", broken: "joint reads all get the first answer",
		edits: []edit{{"lease/read_batch.go", "Responses[from:]", "Responses[0:]"}},
		in:    "lease", test: "TestReadsThatWaitShareARequest", output: `is read as`,
	},
	{
		rule: "No read fails because another was cancelled.", broken: "joint reads fail together",
		edits: []edit{{"lease/read_batch.go", "return s.readUnbatched(ctx, ranges)", "return nil, context.Canceled"}},
		in:    "lease", test: "TestAReadOutlivesTheOneItJoined", output: `is read as`,
	},
	{
		rule: "An op is done only if its guards held, also among many.", broken: "many ops count as done together",
		edits: []edit{{"lease/commit.go", "if err != nil || !response.Succeeded {", "if err != nil {"}},
		in:    "lease", test: "TestOneOfManyOpsFailsAlone", output: `is done: true`,
	},
	{
		rule: "A new holder finds its predecessor's error status, however many resources have one.", broken: "only the first statuses are read",
		edits: []edit{{"lease/read.go", "if !span.More {", "if true {"}},
		in:    "lease", test: "TestStatusesAreFoundAmongMany", output: `is read as`,
	},
	{
		rule: "A slow etcd gets few handshakes.", broken: "handshakes are not counted",
		edits: []edit{{"lease/redial.go", "m.handshakes.record(m.store.currentPace())", ""}},
		in:    "lease", test: "TestHandshakesWithAStalledMemberBackOff", output: `handshakes in a stall`,
	},
	{
		rule: "A slow etcd gets few handshakes.", broken: "a handshake is abandoned after a second",
		edits: []edit{{"lease/redial.go", "if conn.handshakes.Load() == 0 {", "if true {"}},
		in:    "lease", test: "TestHandshakesWithAStalledMemberBackOff", output: `were abandoned`,
	},
	{
		rule: "A slow etcd gets few handshakes.", broken: "each check begins without a backoff",
		edits: []edit{{"lease/redial.go", "\tc.failing.Store(true)\n", "\tc.failing.Store(true)\n\tc.member.handshakes.reset()\n"}},
		in:    "lease", test: "TestHandshakesWithASlowMemberBackOff", output: `with a slow member`,
	},
	{
		rule: "A slow etcd gets few handshakes.", broken: "a schedule that waits redials like a holder",
		edits: []edit{{"lease/keepalive.go", "if urgency == cluster.HighUrgency {", "if true {"}},
		in:    "lease", test: "TestHandshakesWithAStalledMemberBackOff", output: `idle process`,
	},
	{
		rule: "Ordinary events close nothing.", broken: "a socket that a proxy closes counts as a handshake",
		edits: []edit{{"lease/redial.go", "&& !conn.heard.Load() {", "&& false {"}},
		in:    "lease", test: "TestAttemptsWithoutAHandshakeDoNotBackOff", output: `closed by a proxy`,
	},
	{
		rule: "No process uses a foreign etcd.", broken: "only the responses are checked",
		edits: []edit{{"lease/channel.go", "\t\terr = c.member.admitConnection(", "\t\t_ = c.member.admitConnection("}},
		in:    "lease", test: "TestTheClusterOfMostEndpointsIsUsed", output: `lease not found`,
	},
	{
		rule: "No process uses a foreign etcd.", broken: "only the connections are checked",
		edits: []edit{{"lease/channel.go", "\treturn c.member.checkClusterID(id)\n", "\treturn nil\n"}},
		in:    "lease", test: "TestAForeignResponseIsDiscarded", output: `want a TTL of an hour`,
	},
	{
		rule: "No process uses a foreign etcd.", broken: "a tie is decided by chance",
		edits: []edit{{"lease/choice.go", "case lead == 0:", "case lead < 0:"}},
		in:    "lease", test: "TestATieIsRefused", output: `none has a majority`,
	},
	{
		rule: "No process uses a foreign etcd.", broken: "slow endpoints lose the vote",
		edits: []edit{{"lease/choice.go", "case len(slow) > votes:", "case len(slow) < 0:"}},
		in:    "lease", test: "TestASlowMajorityIsNotOutvoted", output: `has chosen the only endpoint`,
	},
	{
		rule: "No process uses a foreign etcd.", broken: "a minority replaces a cluster that is down",
		edits: []edit{{"lease/choice.go", "2*votes <= t.endpoints ||", "votes == 0 ||"}},
		in:    "lease", test: "TestAStoreChangesItsClusterOnlyAfterARestore", output: `while most endpoints were down`,
	},
	{
		rule: "No process uses a foreign etcd.", broken: "only one connection to a load balancer is asked",
		edits: []edit{{"lease/choice.go", "s.fetchBallots(others)", "s.fetchBallots(others[:0])"}},
		in:    "lease", test: "TestAForeignMemberBehindABalancerIsAvoided", output: `while a connection still had it`,
	},
	{
		rule: "No process uses a foreign etcd.", broken: "member lists are ignored",
		edits: []edit{{"lease/lone.go", "len(members) == 1 &&", "false &&"}},
		in:    "lease", test: "TestLoneMembersWithOneClusterIDAreATie", output: `none has a majority`,
	},
	{
		rule: "A refused login is read again.", broken: "the new login waits for the next request",
		edits: []edit{{"lease/login.go", "\t\ttoken, err = a.tryIdentities(ctx, auth, []identity{c})\n", ""}},
		in:    "lease", test: "TestARefusedLoginIsReadAgain", output: `with the right password`,
	},
}
