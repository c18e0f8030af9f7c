//go:build linux && e2e

package campaign

import (
	"os"
	"os/exec"
	"testing"
)

// Chromium aborts its requests when an address appears. A link-local one is listed as tentative before it does.
func TestNoAddressAppearsLater(t *testing.T) {
	if os.Getenv(insideVariable) == "" {
		t.Skip("no network namespace")
	}
	n, err := newNetwork(2)
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("ip", "-6", "address", "show", "scope", "link").CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("got the error %v and the link-local addresses %q, want neither", err, out)
	}
	if err := n.close(); err != nil {
		t.Error(err)
	}
}
