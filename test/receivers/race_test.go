//go:build linux && race

package receivers

// buildFlags makes the node run under the race detector when the test does.
var buildFlags = []string{"-race"}
