//go:build !linux

package mutants

import "os/exec"

// confine returns false: only Linux can isolate a command from the network.
func confine(*exec.Cmd) bool { return false }
