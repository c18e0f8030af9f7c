package mutants

// kindsMutants break the rules by which the egress guard learns etcd's addresses, and those of the schemas.
var kindsMutants = []mutant{
	{
		rule: "A kind's description applies only to its exact path.", broken: "it also describes nested fields of that name",
		edits: []edit{{"resources/schema.go", "own[path]", "own[suffix]"}},
		in:    "resources", test: "TestDocsReference", output: `is out of date`,
	},
	{
		rule: "The schemas have the defaults of lists.", broken: "lists have no default",
		edits: []edit{{"internal/specs/schema.go", `kind != "object" &&`, `kind != "object" && kind != "array" &&`}},
		in:    "resources", test: "TestDocsReferenceDefaults", output: `success_status the default ""`,
	},
	{
		rule: "The peer URLs of etcd's members are blocked.", broken: "only client URLs are listed",
		edits: []edit{{"lease/endpoints.go", "m.ClientURLs, m.PeerURLs", "m.ClientURLs"}},
		in:    "resources", test: "TestAllListedMembersAreBlocked", output: `want it blocked as etcd: true`,
	},
	{
		rule: "The endpoints are blocked without a member list.", broken: "only listed URLs are blocked",
		edits: []edit{{"resources/addresses.go", "append(store.Endpoints(), listed...)", "listed"}},
		in:    "resources", test: "TestAllListedMembersAreBlocked", output: `want it blocked as etcd: true`,
	},
	{
		rule: "A failed listing keeps the last member list.", broken: "an error hides the last member list",
		edits: []edit{{"lease/endpoints.go", "last != nil {", "last != nil && err == nil {"}},
		in:    "resources", test: "TestAllListedMembersAreBlocked", output: `want it blocked as etcd: true`,
	},
	{
		rule: "A recent member list is reused.", broken: "each call lists the members",
		edits: []edit{{"lease/endpoints.go", ">= 2*s.cfg.TendEvery", ">= 0"}},
		in:    "lease", test: "TestMemberURLsReuseTheLastList", output: `from the last poll`,
	},
	{
		rule: "The first dial waits for the member list.", broken: "the first refresh has the short wait",
		edits: []edit{{"resources/addresses.go", "if a.ready != nil {", "if true {"}},
		in:    "resources", test: "TestFirstDialWaitsForTheMemberList", output: `want it blocked as etcd: true`,
	},
	{
		rule: "Later dials wait only briefly for a lookup.", broken: "dials wait for every lookup",
		edits: []edit{{"resources/addresses.go", "if a.ready != nil {", "if false {"}},
		in:    "resources", test: "TestEtcdNamesAreResolvedAgain", output: `two dials waited`,
	},
	{
		rule: "The names of etcd's members are resolved again.", broken: "names are resolved once",
		edits: []edit{{"resources/addresses.go", "time.Since(a.refreshedAt) < addressMaxAge", "a.ready != nil"}},
		in:    "resources", test: "TestEtcdNamesAreResolvedAgain", output: `want it blocked as etcd: true`,
	},
	{
		rule: "A failed lookup keeps the name's addresses.", broken: "a failed lookup clears them",
		edits: []edit{{"resources/addresses.go", "; result.err == nil {", "; true {"}},
		in:    "resources", test: "TestEtcdNamesAreResolvedAgain", output: `want it blocked as etcd: true`,
	},
	{
		rule: "A failing lookup is logged once.", broken: "each failure is logged",
		edits: []edit{{"resources/addresses.go", "!a.failing[subject] && ", ""}},
		in:    "resources", test: "TestEtcdNamesAreResolvedAgain", output: `want once`,
	},
	{
		rule: "A member on this machine is blocked on all of its addresses.", broken: "only the advertised address is blocked",
		edits: []edit{{"resources/addresses.go", "slices.Concat(ips, a.own)", "slices.Concat(ips)"}},
		in:    "resources", test: "TestAddressesOfEtcdURLs", output: `want it blocked as etcd: true`,
	},
	{
		rule: "A member whose name resolves through NAT64 is blocked.", broken: "the store's addresses keep their NAT64 form",
		edits: []edit{{"resources/internal/egress/guard.go", "effectiveAddr(s.Addr())", "s.Addr().Unmap()"}},
		in:    "resources", test: "TestAddressesOfEtcdURLs", output: `want it blocked as etcd: true`,
	},
}
