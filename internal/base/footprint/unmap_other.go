//go:build !linux

package footprint

// unmapProgram does nothing, because it needs Linux's /proc/self/smaps.
func unmapProgram() {}
