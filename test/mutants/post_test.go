package mutants

// postMutants break the rules of resources/internal/httpclient.
var postMutants = []mutant{
	{
		rule: "A busy caller is not starved of connection slots.", broken: "slots always go to new callers",
		edits: []edit{{"resources/internal/httpclient/limiter.go", "> p.Value.lead {", "> time.Hour {"}},
		in:    "resources/internal/httpclient", test: "TestBusyCallerIsNotStarved", output: `has gone first`,
	},
	{
		rule: "A redirect to another origin gets no credentials.", broken: "another origin gets the credentials",
		edits: []edit{{"resources/internal/httpclient/fetch.go", "trusted = trusted && SameOrigin(to, ch.origin)", "trusted = trusted || SameOrigin(to, ch.origin)"}},
		in:    "resources/internal/httpclient", test: "TestFetchFollowsRedirects", output: `another origin got`,
	},
	{
		rule: "A request is sent at most once.", broken: "an unanswered request is resent on another connection",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "if sent && !wasClosedIdle ||", "if sent && wasClosedIdle ||"}},
		in:    "resources/webhook", test: "TestKeptConnectionDies", output: `verdict 1, .* want 3`,
	},
	{
		rule: "A request is sent at most once.", broken: "net/http repeats one without a body",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "if x.connected && !x.repeatable() {", "if false {"}},
		in:    "resources/webhook", test: "TestKeptConnectionDies", output: `without a body`,
	},
	{
		rule: "A request that an HTTP/2 server reports as unprocessed is retried.", broken: "an unprocessed request is not detected",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "state.resend && !state.http1", "state.resend && state.http1"}},
		in:    "resources/webhook", test: "TestHTTP2Once", output: `verdict 3, .* want 1`,
	},
	{
		rule: "A request that was certainly not sent is not in doubt.", broken: "a failed write hides the response",
		edits: []edit{{"resources/internal/httpclient/pools.go", "\t\ts.broken.Store(err != nil)\n", "\t\tif err != nil {\n\t\t\treturn 0, err\n\t\t}\n"}},
		in:    "resources/internal/httpclient", test: "FuzzRequestIsTrackedAcrossWrites", output: `hides the response`,
	},
	{
		rule: "A request that was certainly not sent is not in doubt.", broken: "a write to a closed TLS connection hides the alert",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "\t}\n\treturn n, nil\n}\n\nvar copyBuffers", "\t}\n\treturn n, err\n}\n\nvar copyBuffers"}},
		in:    "resources/internal/httpclient", test: "TestWriteAfterCloseLeavesTheErrorToTheReader", output: `hides the reader's error`,
	},
	{
		rule: "A request that was certainly not sent is not in doubt.", broken: "an HTTP2 connection that was never used leaves doubt",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "case state.conn != nil && isClosedBeforeWrite(err):", "case false:"}},
		in:    "resources/internal/httpclient", test: "TestRefusedCertificateIsReported", output: `Sent:true`,
	},
	{
		rule: "A request that was certainly not sent is not in doubt.", broken: "a connection counts as sent",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "sent := state.sent &&", "sent := state.connected &&"}},
		in:    "resources/webhook", test: "TestKeptConnectionDies", output: `verdict 3, .* want 1`,
	},
	{
		rule: "A request that was certainly not sent is not in doubt.", broken: "a refused client certificate leaves doubt",
		edits: []edit{{"resources/internal/httpclient/exchange.go", " && !isCertificateAlert(err)", ""}},
		in:    "resources/internal/httpclient", test: "TestRefusedCertificateIsReported", output: `Sent:true`,
	},
	{
		rule: "An event is delivered only if its whole body was written.", broken: "any 2xx counts",
		edits: []edit{{"resources/internal/httpclient/client.go", "!resp.request.written && (", "false && ("}},
		in:    "resources/internal/httpclient", test: "TestAnswerBeforeTheBodyIsAFailure", output: `Accepted:true`,
	},
	{
		rule: "An event is delivered only if its whole body was written.", broken: "an early answer cuts the body off",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "\tif !expect {\n", "\tif !expect && false {\n"}},
		in:    "resources/internal/httpclient", test: "TestEarlyAnswerGetsTheWholeBody", output: `the receiver read`,
	},
	{
		rule: "A fresh connection carries one request.", broken: "a fresh connection is reused",
		edits: []edit{{"resources/internal/httpclient/pools.go", "= takeHandoff, true", "= takeHandoff, false"}},
		in:    "resources/internal/httpclient", test: "TestConnectionModes", output: `fresh over http: 1 conn`,
	},
	{
		rule: "A fresh connection resumes its TLS session.", broken: "there is no session cache",
		edits: []edit{{"resources/internal/egress/tls_resume.go", "h.Config.ClientSessionCache = h", "_ = h"}},
		in:    "resources/internal/httpclient", test: "TestConnectionModes", output: `3 connections, 0 resumed`,
	},
	{
		rule: "Fresh connections don't exhaust ports.", broken: "the client closes first",
		edits: []edit{{"resources/internal/httpclient/pools.go", "if !s.linger.Load() {", "if true {"}},
		in:    "resources/internal/httpclient", test: "TestServerClosesFirst", output: `fresh: the server`,
	},
	{
		rule: "A success expression that can't decide leaves a 2xx in doubt.", broken: "an undecided 2xx counts as a refusal",
		edits: []edit{{"resources/internal/httpclient/client.go", "if ok && err != nil {", "if !ok && err != nil {"}},
		in:    "resources/internal/httpclient", test: "TestSuccess", output: `unclear`,
	},
	{
		rule: "In mode once a response is final.", broken: "a 401 is sent again with a new token",
		edits: []edit{{"resources/internal/httpclient/client.go", " || m.Once {", " {"}},
		in:    "resources/internal/httpclient", test: "TestUnauthorizedWithNewCredentials", output: `once:true`,
	},
	{
		rule: "A redirect is a refusal.", broken: "a redirect counts as accepted",
		edits: []edit{{"resources/internal/httpclient/client.go", "ok := resp.Status/100 == 2", "ok := resp.Status/100 <= 3"}},
		in:    "resources/webhook", test: "TestRedirects", output: `verdict 1, .* want 2`,
	},
	{
		rule: "Nothing is sent after the trust deadline.", broken: "the body does not ask the clock",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "x.checkOpen(true)", "x.checkOpen(false)"}},
		in:    "resources/webhook", test: "TestTrustEndsByTheClock", output: `the body .* arrived`,
	},
	{
		rule: "A signature covers the time of the attempt.", broken: "the timestamp is not signed",
		edits: []edit{{"resources/internal/httpclient/sign.go", `[]byte(id+"."+timestamp+".")`, `[]byte(id+".")`}},
		in:    "resources/internal/httpclient", test: "TestSignatures|TestReferenceVerifies", output: `no matching signature|headers map`,
	},
	{
		rule: "A blocked HTTP/2 stream buffers little.", broken: "a stream has the default window",
		edits: []edit{{"resources/internal/httpclient/pools.go", ", MaxReceiveBufferPerStream: streamWindow}", "}"}},
		in:    "resources/internal/httpclient", test: "TestBlockedStreamsBufferLittle", output: `to each blocked stream`,
	},
	{
		rule: "A large poll is not slowed by the window of streams.", broken: "a finite response has the small window",
		edits: []edit{{"resources/internal/httpclient/fetch.go", "if r.Finite {", "if false {"}},
		in:    "resources/internal/httpclient", test: "TestFiniteResponseHasALargeWindow", output: `bytes ahead`,
	},
	{
		rule: "Only the account's own credentials count as refused.", broken: "invalid_client counts against the account",
		edits: []edit{{"resources/internal/httpclient/token_refusal.go", "= clientIsAccount,", "= clientIsAccount || true,"}},
		in:    "resources/internal/httpclient", test: "TestOnlyTheAccountsCredentialsAreRefused", output: `invalid_client.*got .*credentials were refused`,
	},
	{
		rule: "Only the account's own credentials count as refused.", broken: "a 401 hides the failed refresh",
		edits: []edit{{"resources/internal/httpclient/client.go", "if err != nil && c.target.Auth.NeedsToken() {", "if err != nil && false {"}},
		in:    "resources/internal/httpclient", test: "TestPostReportsWhyATokenWasNotReplaced", output: `Status:401`,
	},
	{
		rule: "A refresh token does not expire unused.", broken: "an idle client is not kept fresh",
		edits: []edit{{"resources/internal/httpclient/client.go", "l != nil && ps.sample == nil {", "false {"}},
		in:    "resources/internal/httpclient", test: "TestIdleClientRefreshes", output: `no refresh in the background`,
	},
	{
		rule: "A refresh token does not expire unused.", broken: "its lifetime is not read",
		edits: []edit{{"resources/internal/httpclient/login.go", "refreshExpiresName, 0, limit)", "expiresName, 0, limit)"}},
		in:    "resources/internal/httpclient", test: "TestRefreshTokenLifetime", output: `got 0s`,
	},
	{
		rule: "A dead HTTP2 connection gets no more requests.", broken: "a timeout does not retire it",
		edits: []edit{{"resources/internal/httpclient/exchange.go", "\t\tx.watch.retireConn()\n", ""}},
		in:    "resources/internal/httpclient", test: "TestTimeoutRetiresHTTP2Conn", output: `the request after a timeout failed`,
	},
	{
		rule: "A dead HTTP2 connection gets no more requests.", broken: "silence does not retire it",
		edits: []edit{{"resources/internal/httpclient/transport.go", "s.reads.Load() == reads", "s.reads.Load() < reads"}},
		in:    "resources/internal/httpclient", test: "TestSilenceRetiresHTTP2Conn", output: `the request after the silence failed`,
	},
	{
		rule: "A request is sent at most once.", broken: "a response that squid has lost leaves no doubt",
		edits: []edit{{"resources/internal/httpclient/proxy.go", "sent && x.snapshot().sent", "sent && false"}},
		in:    "resources/internal/httpclient", test: "TestProxyErrors", output: `sent true`,
	},
	{
		rule: "A message that a proxy might repeat goes through a tunnel.", broken: "a message without a body is forwarded",
		edits: []edit{{"resources/internal/httpclient/proxy.go", "return r.isMessage &&", "return false &&"}},
		in:    "resources/internal/httpclient", test: "TestMessageWithoutABodyPrefersATunnel", output: `the proxy got`,
	},
	{
		rule: "A login page is never content.", broken: "a redirect to the login is followed",
		edits: []edit{{"resources/internal/httpclient/fetch.go", "loginPage != nil {", "loginPage != nil && false {"}},
		in:    "resources/internal/httpclient", test: "TestRedirectToTheLoginRenewsTheSession", output: `after a redirect to`,
	},
	{
		rule: "Suspicion causes few logins.", broken: "every suspected token is dropped",
		edits: []edit{{"resources/internal/tokens/access.go", "< suspicionInterval ||", "< 0 ||"}},
		in:    "resources/internal/httpclient", test: "TestLoginsOnSuspicionAreLimited", output: `logins, want 2`,
	},
	{
		rule: "A redirect to another origin gets no credentials.", broken: "all origins share the cookies of a chain",
		edits: []edit{{"resources/internal/httpclient/cookies.go", `port != "80" &&`, "false &&"}},
		in:    "resources/internal/httpclient", test: "TestCookiesLastForOneChainAndOrigin", output: `another origin got`,
	},
	{
		rule: "A retry drops the access token.", broken: "a retry reuses the stored token",
		edits: []edit{{"resources/internal/tokens/invalidate.go", "c.record.outdated.Store(true)", ""}},
		in:    "resources/internal/tokens", test: "TestRetryDropsOnlyAccessTokens", output: `want "access-2"`,
	},
}
