package repository

import (
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/base/build"
)

// The source calls itself a release only while the changelog begins with that release.
func TestReleaseMatchesTheChangelog(t *testing.T) {
	want := strings.TrimSuffix(build.Release, ".0")
	if strings.HasSuffix(build.Release, "-dev") {
		want = "Unreleased"
	}
	_, rest, _ := strings.Cut(readProse(t, "CHANGELOG.md"), "\n## ")
	if got, _, _ := strings.Cut(rest, "\n"); got != want {
		t.Errorf("build.Release is %s, so want the changelog to begin with %q, got %q", build.Release, want, got)
	}
}
