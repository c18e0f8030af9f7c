// Package build reports the version and revision of the running program.
package build

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
)

// Release is the number of this source. It ends in "-dev" in every commit but that of the release itself; see
// CONTRIBUTING.md.
const Release = "0.8.0"

const module = "github.com/drm-cluster/drm"

// Build is the build information that the Go toolchain embeds in a program.
type Build struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"` // the commit hash, possibly abbreviated
	Modified bool   `json:"modified,omitempty"` // the source had uncommitted changes
	Go       string `json:"go"`
	Platform string `json:"platform"`

	tag string // of the source, if it has one
}

// Current returns the build information of the running program.
func Current() Build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return fromBuildInfo(info, Release)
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

// pseudoVersion matches the end of a Go pseudo-version, and captures its time and commit hash.
var pseudoVersion = regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})$`)

// fromBuildInfo extracts the version and revision from the toolchain's build information. A program of drm's own module
// has the version of its git tag, or else release, to which a build between releases adds its commit. Any other program
// has the version that Go has given to it.
func fromBuildInfo(info *debug.BuildInfo, release string) Build {
	b := Build{Version: "devel", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Revision = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	version, _, _ := strings.Cut(info.Main.Version, "+")
	switch commit := pseudoVersion.FindStringSubmatch(version); {
	case commit != nil:
		b.Revision = cmp.Or(b.Revision, commit[2]) // a module that go install has fetched has no VCS information
		if strings.HasSuffix(release, "-dev") {
			release += "." + commit[1] + "-" + commit[2] // the time orders the packages
		}
	case strings.HasPrefix(version, "v"):
		b.tag, release = version, version[1:]
	}
	switch {
	case info.Main.Path == module && b.Modified:
		b.Version = release + "+dirty"
	case info.Main.Path == module:
		b.Version = release
	case strings.HasPrefix(version, "v"):
		b.Version = info.Main.Version
	}
	return b
}

// Source describes the revision for display.
func (b Build) Source() string {
	switch {
	case b.Revision == "" && b.tag != "":
		return "that of the tag " + b.tag
	case b.Revision == "":
		return "unknown"
	case b.Modified:
		return b.Revision + ", modified"
	}
	return b.Revision
}
