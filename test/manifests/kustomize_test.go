//go:build e2e

package manifests

import (
	"os/exec"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestRenderAgreesWithKustomize(t *testing.T) {
	if _, err := exec.LookPath("kustomize"); err != nil {
		t.Skip("kustomize is not installed")
	}
	forEachVariant(t, func(t *testing.T, dir string) {
		out, err := exec.CommandContext(t.Context(), "kustomize", "build", dir).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if diff := cmp.Diff(decode(t, out), render(t, dir)); diff != "" {
			t.Errorf("-kustomize +render:\n%s", diff)
		}
	})
}
