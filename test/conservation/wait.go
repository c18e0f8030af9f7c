//go:build linux

package conservation

import (
	"fmt"
	"slices"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

// await polls until reached returns true, and reports whether it did so within -conservation.timeout.
func await(reached func() bool) bool { return wait.Within(*timeoutFlag, reached) }

// awaitFeeds waits until reached has been true for each feed, and calls refresh before each round. A feed that times
// out gets a problem, and the play continues, so that one broken feed doesn't hide the verdicts of the others. The
// timeout starts again while a waiting feed still delivers a backlog.
func (s *stage) awaitFeeds(want string, refresh func(), reached func(*feed) bool) bool {
	waiting := slices.Clone(s.feeds)
	for progressed := true; progressed; {
		newest := map[*feed]int{}
		for _, f := range waiting {
			newest[f] = f.newest
		}
		if await(func() bool {
			refresh()
			waiting = slices.DeleteFunc(waiting, reached)
			return len(waiting) == 0
		}) {
			return true
		}
		progressed = slices.ContainsFunc(waiting, func(f *feed) bool { return f.newest > newest[f] })
	}
	s.readStatuses()
	for _, f := range waiting {
		f.problems = append(f.problems, fmt.Sprintf("want %s; got after %v: %+v", want, *timeoutFlag, f.record.status))
	}
	return false
}

// awaitStatus waits until reached has been true for the status of each feed.
func (s *stage) awaitStatus(want string, reached func(*feed, status) bool) {
	s.awaitFeeds(want, s.readStatuses, func(f *feed) bool { return reached(f, f.record.status) })
}
