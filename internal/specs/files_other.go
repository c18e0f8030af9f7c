//go:build !linux

package specs

import "os"

const safeOpenFlags = 0 // the flags are not portable, so these systems rely on checkPath

// isOnPseudoFS returns false: these systems have no /proc, or none that can be mounted elsewhere.
func isOnPseudoFS(*os.File) bool { return false }
