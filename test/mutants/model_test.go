package mutants

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// modelCheck matches a model check that must fail, and the indented lines below it. Those name the rule that it
	// removes, and the tests that cover the rule.
	modelCheck = regexp.MustCompile(`(?m)^(?:bad|dead) +[*-] +(\S+).*\n((?: +.*\n)*)`)
	modelTest  = regexp.MustCompile(`(Test[\w/-]+)(?: \(([^)]+)\)| in ([\w/]+))?`)
)

// Each rule that the model proves necessary is also covered by a Go test: docs/internals/model/check names that test,
// and the test exists.
func TestTheModelNamesTestsOfTheCode(t *testing.T) {
	checks := modelCheck.FindAllStringSubmatch(read(t, filepath.Join(root(t), "docs", "internals", "model", "check")), -1)
	if len(checks) < 40 {
		t.Fatalf("only %d checks were found", len(checks))
	}
	for _, check := range checks {
		name, below := check[1], check[2]
		if strings.HasPrefix(strings.TrimSpace(below), "Limit: ") {
			continue
		}
		tests := modelTest.FindAllStringSubmatch(below, -1)
		if len(tests) == 0 {
			t.Errorf("%s: no test is named below it", name)
		}
		for _, test := range tests {
			if !testExists(t, test[1], test[2], test[3]) {
				t.Errorf("%s: there is no such test, or no mutant that it catches: %s", name, test[0])
			}
		}
	}
}

// testExists reports whether test is declared in pkg. If pkg is empty, it reports whether test catches a mutant, which
// must be the one named broken if that is set.
func testExists(t *testing.T, test, broken, pkg string) bool {
	if pkg == "" {
		return slices.ContainsFunc(mutants(), func(m mutant) bool {
			return slices.Contains(strings.Split(m.test, "|"), test) && (broken == "" || m.broken == broken)
		})
	}
	files, err := filepath.Glob(filepath.Join(root(t), pkg, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(files, func(file string) bool {
		return strings.Contains(read(t, file), "func "+test+"(")
	})
}
