//go:build !linux

package footprint

// unmapProgram does nothing: only Linux tells where a program lies.
func unmapProgram() {}
