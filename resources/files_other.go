//go:build !linux

package resources

import "os"

const safeOpenFlags = 0 // what differs between these systems is left to the look before

// isOnPseudoFS tells nothing here: these systems have no /proc, or not one that could be mounted elsewhere.
func isOnPseudoFS(*os.File) bool { return false }
