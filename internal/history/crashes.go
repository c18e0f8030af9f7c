package history

import "time"

// CrashWindow is how long a crash counts as recent. It spans three restarts at Kubernetes' longest backoff, 5 minutes.
const CrashWindow = 20 * time.Minute

// IsCrash reports whether the entry records the abrupt end of a node. A node that is killed together with its
// supervisor, as in a container without memory, is lost without a reason.
func (e Entry) IsCrash() bool { return e.What == Died || e.What == Lost && e.Why == "" }

// RecentCrashes returns the number of crashes within CrashWindow, by node.
func (h *History) RecentCrashes() map[string]int {
	h.mu.Lock()
	defer h.mu.Unlock()
	crashes := map[string]int{}
	for _, e := range h.entries {
		if (Entry{What: e.what, Why: e.why}).IsCrash() && time.Since(e.at) < CrashWindow {
			crashes[e.node]++
		}
	}
	return crashes
}
