//go:build linux

package conservation

import (
	"github.com/drm-cluster/drm/resources/webhook"
)

// webhookRecord is what is known about a webhook in addition to a feed's record. Events are identified by number.
type webhookRecord struct {
	keys     int                   // an event's ordering key is its number modulo keys; 0 without an ordering
	arrivals []int                 // the events that the receiver has processed, in order and with repetitions
	replays  map[int]int           // how often the operator has replayed each event
	states   map[int]webhook.State // as drm reports them; most events that have arrived are left out
}

// findOutcome returns how a message ended that has not arrived. No fault forces a webhook to give up a good one.
func (w *webhookRecord) findOutcome(m message) outcome {
	switch w.states[m.number] {
	case webhook.Dead:
		if m.isBad() {
			return deadLetter
		}
		return needlesslyLost
	case webhook.Pending, webhook.Sending, webhook.Waiting, webhook.InDoubt:
		return leftWaiting
	case webhook.Skipped, webhook.Dropped:
		return needlesslyLost
	}
	return vanished // also if drm reports it as delivered
}

// findProblems checks the events that have arrived: each came once, in the order of its key, and drm knows of it.
func (w *webhookRecord) findProblems() []string {
	counts, newest := map[int]int{}, map[int]int{} // by event, and by ordering key
	found := violators{}
	for _, n := range w.arrivals {
		counts[n]++
		violation := ""
		switch state := w.states[n]; {
		case counts[n] > 1+w.replays[n]:
			violation = "want them at most once, and once more for each replay; got them more often"
		case counts[n] > 1:
		case w.keys > 0 && n < newest[n%w.keys]:
			violation = "want them in order; got them after a later event of their key"
		case state != "" && state != webhook.Delivered && state != webhook.Dropped:
			violation = "want them reported as delivered or dropped, because they have arrived; got " + string(state)
		}
		if violation != "" {
			found.add(violation, n)
		}
		if w.keys > 0 {
			newest[n%w.keys] = max(newest[n%w.keys], n)
		}
	}
	return found.listProblems()
}
