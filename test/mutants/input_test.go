package mutants

// Input as people save and type it: nothing is taken as something else in silence, and what ran runs on.
var inputMutants = []mutant{
	{
		rule: "What ran before a version that refuses more runs on.", broken: "it is refused like what is put now",
		edits: []edit{{"hold.go", "!(IsOverlooked(err) && l.hasRun(h, rev))", "true"}},
		test:  "TestWhatRanRunsOnWithAWarning", says: `of the old one is noted`,
	},
	{
		rule: "What earlier versions let pass is refused when it is put.", broken: "it is run with a warning, too",
		edits: []edit{{"hold.go", "return rev <= l.begun || h.specRev == 0 && h.arrival() != ChangeNew", "return rev > 0"}},
		test:  "TestWhatRanRunsOnWithAWarning", says: `of the new one is noted`,
	},
	{
		rule: "The reason told is that of the newest spec.", broken: "the second mistake is taken for one in place of a good spec",
		edits: []edit{{"hold.go", "case h.spec == nil || h.blocked():", "case h.specRev == 0:"}},
		test:  "TestAMistakePutTwice", says: `after "wrong`,
	},
	{
		rule: "A line that is too long is not kept.", broken: "it is kept until its end",
		edits: []edit{{"internal/text/lines.go", "			line = nil\n", "			line = append(line, part...)\n"}},
		in:    "internal/text", test: "TestLongLineTakesNoMemory", says: `bytes were taken`,
	},
	{
		rule: "Each spec is judged, however like a good one it is.", broken: "the url of an alike spec is not checked",
		edits: []edit{{"resources/websocket/spec_alike.go", "p.spec.checkOwnURL(url) == nil", "true"}},
		in:    "resources/websocket", test: "TestAlikeSpecsAreJudgedEach", says: `alone it is`,
	},
	{
		rule: "Each spec is judged, however like a good one it is.", broken: "every url on the same server is taken for good",
		edits: []edit{{"resources/websocket/spec_alike.go", " && len(bytes.TrimLeft(path, plainInURL)) == 0", " && path != nil"}},
		in:    "resources/websocket", test: "TestAlikeSpecsAreJudgedEach", says: `alone it is`,
	},
	{
		rule: "No certificate of a file is lost silently.", broken: "reading stops at a damaged block",
		edits: []edit{{"internal/certs/certs.go", "if block == nil {", "if block == nil {\nbreak\n} else if false {"}},
		in:    "internal/certs", test: "TestDamagedFiles", says: `got <nil>`,
	},
	{
		rule: "A probe for a permission changes nothing.", broken: "its deletions are executed",
		edits: []edit{{"lease/permission.go", "{Failure: ops}", "{Success: ops}"}},
		in:    "lease", test: "TestPermissionProbesChangeNothing", says: `the key is gone`,
	},
}
