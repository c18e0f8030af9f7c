//go:build linux && !race

package receivers

var buildFlags []string
