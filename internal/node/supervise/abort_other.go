//go:build unix && !linux

package supervise

// abortOnCrash does nothing, so a crashed supervisor exits with exitByRuntime. Only Linux has systemd, which would
// not restart it then.
func abortOnCrash() {}
