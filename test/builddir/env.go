package builddir

import (
	"os"
	"slices"
	"strings"
)

// EnvWithoutRace returns the environment for a go command that builds without the race detector, with flags added to
// GOFLAGS. It keeps the other settings, because each new combination compiles all dependencies again. If GOFLAGS has
// -race, cgo is taken to be on for that alone, and the build is without it, as drm is shipped.
func EnvWithoutRace(flags ...string) []string {
	env, goflags := os.Environ(), strings.Fields(os.Getenv("GOFLAGS"))
	if i := slices.Index(goflags, "-race"); i >= 0 {
		env, goflags = append(env, "CGO_ENABLED=0"), slices.Delete(goflags, i, i+1)
	}
	return append(env, "GOFLAGS="+strings.Join(append(goflags, flags...), " "))
}
