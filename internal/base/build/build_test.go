package build

import (
	"fmt"
	"runtime/debug"
	"strings"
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
		if got := fromBuildInfo(&debug.BuildInfo{Main: debug.Module{Version: c.version}, Settings: c.settings}, Release).Source(); got != c.want {
			t.Errorf("%s: revision %q, want %q", c.version, got, c.want)
		}
	}
}

func TestVersion(t *testing.T) {
	const commit = "20261219003459-4f6052f2a1b3"
	for _, c := range []struct{ path, release, version, want string }{
		{module, "0.7.0", "v0.0.0-" + commit, "0.7.0"},
		{module, "0.7.0", "(devel)", "0.7.0"},
		{module, "0.7.0", "v0.0.0-" + commit + "+dirty", "0.7.0+dirty"},
		{module, "0.8.0-dev", "v0.7.1-0." + commit, "0.8.0-dev." + commit},
		{module, "0.8.0-dev", "v0.8.0-rc.1.0." + commit + "+dirty", "0.8.0-dev." + commit + "+dirty"},
		{module, "0.8.0-dev", "(devel)", "0.8.0-dev"},
		{module, "0.8.0-dev", "v0.7.1", "0.7.1"},
		{"example.com/shop", "0.7.0", "v1.2.3+dirty", "v1.2.3+dirty"},
		{"example.com/shop", "0.7.0", "v0.0.0-" + commit, "v0.0.0-" + commit},
		{"example.com/shop", "0.7.0", "(devel)", "devel"},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Path: c.path, Version: c.version}}
		info.Settings = []debug.BuildSetting{{Key: "vcs.modified", Value: fmt.Sprint(strings.HasSuffix(c.version, "+dirty"))}}
		if got := fromBuildInfo(info, c.release).Version; got != c.want {
			t.Errorf("%s %s in the source of %s: got %s, want %s", c.path, c.version, c.release, got, c.want)
		}
	}
}
