package long

import (
	"runtime/debug"
	"slices"
)

// Race reports whether this program was built with the race detector, which makes it about ten times slower.
func Race() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// RaceFlags returns the flags for go build that give a program the race detector if this one has it.
func RaceFlags() []string {
	if Race() {
		return []string{"-race"}
	}
	return nil
}

// ForRace returns reduced under the race detector, and otherwise full.
func ForRace(reduced, full int) int {
	if Race() {
		return reduced
	}
	return full
}
