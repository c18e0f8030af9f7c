// Package build says which program this is.
package build

import (
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
)

// Build is what the Go tool wrote into the program.
type Build struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"` // of the source, as much of it as is known
	Modified bool   `json:"modified,omitempty"` // the source differed from that revision
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// This is the program's own.
func This() Build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return fromBuildInfo(info)
}

// pseudoVersion is what a version ends in that the Go tool made of a commit without a tag: its time and its hash.
var pseudoVersion = regexp.MustCompile(`-(?:0\.)?\d{14}-([0-9a-f]{12})$`)

func fromBuildInfo(info *debug.BuildInfo) Build {
	b := Build{Version: "devel", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	if v := info.Main.Version; v != "" && v != "(devel)" {
		b.Version = v
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Revision = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	// What go install fetched has no repository beside it, but its version names the commit.
	version, _, _ := strings.Cut(b.Version, "+")
	if named := pseudoVersion.FindStringSubmatch(version); named != nil && b.Revision == "" {
		b.Revision = named[1]
	}
	return b
}

// Source names the revision for people.
func (b Build) Source() string {
	switch {
	case b.Revision == "" && b.Version != "devel":
		return "that of the tag " + b.Version
	case b.Revision == "":
		return "unknown"
	case b.Modified:
		return b.Revision + ", modified"
	}
	return b.Revision
}
