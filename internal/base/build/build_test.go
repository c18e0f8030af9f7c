package build

import (
	"runtime/debug"
	"testing"
)

// The revision is reported for every kind of build that records one.
func TestSource(t *testing.T) {
	vcs := []debug.BuildSetting{{Key: "vcs.revision", Value: "4f6052f2"}, {Key: "vcs.modified", Value: "true"}}
	for _, c := range []struct {
		version  string
		settings []debug.BuildSetting
		want     string
	}{
		{"(devel)", nil, "unknown"},
		{"v0.0.0-20261219003459-4f6052f2a1b3", nil, "4f6052f2a1b3"},
		{"v1.2.4-0.20261219003459-4f6052f2a1b3", nil, "4f6052f2a1b3"},
		{"v1.2.3", nil, "that of the tag v1.2.3"},
		{"v0.0.0-20261219003459-4f6052f2a1b3+dirty", vcs, "4f6052f2, modified"},
	} {
		if got := fromBuildInfo(&debug.BuildInfo{Main: debug.Module{Version: c.version}, Settings: c.settings}).Source(); got != c.want {
			t.Errorf("%s: revision %q, want %q", c.version, got, c.want)
		}
	}
}
