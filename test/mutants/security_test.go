package mutants

// Secrets and rights: who may write specs gets none of the node's secrets, and who may look changes nothing.
var securityMutants = []mutant{
	{
		rule: "No spec reads the node's own files.", broken: "a file is known by its name alone",
		edits: []edit{{"resources/files.go", "os.SameFile(kept, info)", "kept != nil && own == path"}},
		in:    "resources", test: "TestSpecsGetNoneOfTheNodesFiles", says: `as a secret: "DRM_PASSWORD=hush"`, short: true,
	},
	{
		rule: "No spec reads what the system says of the node.", broken: "links are not followed before a name is judged",
		edits: []edit{{"resources/files.go", "if err := checkFile(place); err != nil {", "if err := checkFile(path); err != nil {"}, {"resources/files.go", " || onPseudo(f)", ""}},
		in:    "resources", test: "TestSpecsGetNoneOfTheNodesFiles", says: `as a secret`,
	},
	{
		rule: "Files of specs lie below the directories that the operator names.", broken: "a link there may lead out",
		edits: []edit{
			{"resources/files.go", "place, err := filepath.EvalSymlinks(path)", "place, err := path, error(nil)"},
			{"resources/files.go", "os.O_RDONLY|careful", "os.O_RDONLY"},
		},
		in: "resources", test: "TestFilesLieInTheSecretDir", says: `secrets/out`,
	},
	{
		rule: "Nobody has the permission put without an access file.", broken: "put is among the default permissions",
		edits: []edit{{"internal/server/rights.go", "toRead | toPublish | toOperate", "toRead | toPublish | toOperate | toPut"}},
		in:    "internal/server", test: "TestPutPermission", says: `no access file: PUT`,
	},
	{
		rule: "A precondition holds at the moment of the write.", broken: "the write has no guard",
		edits: []edit{{"internal/control/conditional.go", "op.If = []cluster.Guard{{Path: op.Path, Rev: old.Rev}}", "op.If = nil"}},
		in:    "internal/server", test: "TestPreconditionIsAtomic", says: `overwrote`,
	},
	{
		rule: "Who has one right over HTTP has no other.", broken: "whoever is known may do everything",
		edits: []edit{{"internal/server/admit.go", "	case who.may&route.needs == 0:\n", "	case who.may == 0:\n"}},
		in:    "internal/server", test: "TestWhoMayDoWhat", says: `who may "read": POST`, short: true,
	},
	{
		rule: "A node's word is taken without credentials only where it has none.", broken: "whoever names a node is taken for it",
		edits: []edit{{"internal/server/admit.go", "!from.Identified && comesFrom(ctx, r.RemoteAddr, from, self)", "ctx != nil"}},
		in:    "internal/server", test: "TestNodesOfAnOldVersion", says: `a node with credentials: 200`,
	},
	{
		rule: "What comes unsecured to a port with TLS is not admitted.", broken: "a token in clear is taken",
		edits: []edit{{"internal/server/admit.go", "s.Access.Secure() && r.TLS == nil", "s.Access == nil"}},
		in:    "internal/server", test: "TestNodesOfAnOldVersion", says: `a token in clear`,
	},
	{
		rule: "A key in the path of a url is shown to nobody.", broken: "paths are shown as they are",
		edits: []edit{{"internal/mask/mask.go", "if part != \"\" && !harmless().MatchString(part) {", "if part == Sign {"}},
		in:    "internal/mask", test: "TestURL", says: `services/T00000000`, short: true,
	},
}
