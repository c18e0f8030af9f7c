package command

import (
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/node/supervise"
)

// maxNamedLeftovers is how many processes a LeftoverError names.
const maxNamedLeftovers = 5

// LeftoverError means that drm has stopped processes that outlived a command's first process.
type LeftoverError []supervise.Leftover

func (e LeftoverError) Error() string {
	var names []string
	for _, l := range e[:min(len(e), maxNamedLeftovers)] {
		names = append(names, l.String())
	}
	if len(e) > maxNamedLeftovers {
		names = append(names, "and more")
	}
	if !e.cutsOffWork() {
		return "stopped a daemon that the command left behind: " + strings.Join(names, ", ")
	}
	return "stopped a process that outlived the command, so its work may be incomplete: " + strings.Join(names, ", ") +
		"; make the command wait for it, or raise --grace"
}

// cutsOffWork reports whether the run must count as failed. A daemon, such as ssh-agent, never ends by itself, so
// stopping one is no failure.
func (e LeftoverError) cutsOffWork() bool {
	return slices.ContainsFunc(e, func(l supervise.Leftover) bool { return !l.Daemon })
}
