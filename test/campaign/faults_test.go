//go:build linux

package campaign

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/builddir"
)

var writeFlag = flag.Bool("campaign.write", false, "write docs/internals/faults.md")

// A machine without cgroups v1 passes the strict form, unless slow disks are selected by name.
func TestSlowDisksAreOptional(t *testing.T) {
	c := &campaign{t: t, checker: newChecker(), network: &network{}}
	if got, want := len(c.availableFaults()), len(allFaults())-1; got != want || len(c.violations) > 0 {
		t.Errorf("got %d faults and the violations %v, want %d and none", got, c.violations, want)
	}
	c.only = []string{"etcd's disks slow"}
	if c.availableFaults(); len(c.violations) != 1 {
		t.Errorf("got the violations %v, want one for the selected fault", c.violations)
	}
}

// docs/internals/faults.md matches the tables in this package.
func TestFaultsAreDocumented(t *testing.T) {
	root, err := builddir.Root()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(root, "docs", "internals", "faults.md")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want := faultsPage()
	if *writeFlag {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(text) != want {
		t.Errorf("%s does not match the tables; run: go test -tags e2e ./test/campaign -run Documented -campaign.write", path)
	}
}
