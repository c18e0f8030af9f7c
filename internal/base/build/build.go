// Package build reports the version and revision of the running program.
package build

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
)

// Build is the build information that the Go toolchain embeds in a program.
type Build struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"` // the commit hash, possibly abbreviated
	Modified bool   `json:"modified,omitempty"` // the source had uncommitted changes
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// Current returns the build information of the running program.
func Current() Build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return fromBuildInfo(info)
}

// Identify returns version with a hash of the running binary's start, which has Go's build ID. Two builds thus differ
// even without a version. Where /proc is missing, the hash is a constant.
func Identify(version string) string {
	hash := sha256.New()
	if binary, err := os.Open("/proc/self/exe"); err == nil { // the file at its path may have been replaced
		defer binary.Close()
		_, _ = io.CopyN(hash, binary, 32<<10)
	}
	return fmt.Sprintf("%s %.8x", version, hash.Sum(nil))
}

// pseudoVersion matches the end of a Go pseudo-version, and captures its commit hash.
var pseudoVersion = regexp.MustCompile(`-(?:0\.)?\d{14}-([0-9a-f]{12})$`)

// fromBuildInfo extracts the version and revision from the toolchain's build information.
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
	// A module that go install fetched has no VCS information, but its pseudo-version names the commit.
	version, _, _ := strings.Cut(b.Version, "+")
	if named := pseudoVersion.FindStringSubmatch(version); named != nil && b.Revision == "" {
		b.Revision = named[1]
	}
	return b
}

// Source describes the revision for display.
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
