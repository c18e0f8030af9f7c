//go:build linux

package campaign

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// The events that testdata/contender prints.
const (
	enter = "enter" // the function of a lock or the handler of a resource was called
	leave = "leave" // it is about to return
	lose  = "lose"  // a lock was lost although its lease was still trusted
)

// holdEvent is one line of output of testdata/contender.
type holdEvent struct {
	what, name string
	epoch      int64
}

// readEvents returns the events in a file, to which processes may still be appending.
func (c *campaign) readEvents(path string) (events []holdEvent) {
	text, err := os.ReadFile(path)
	c.must(err)
	for line := range strings.Lines(string(text)) {
		if !strings.HasSuffix(line, "\n") {
			break
		}
		var e holdEvent
		_, err := fmt.Sscan(line, &e.what, &e.name, &e.epoch)
		c.must(err)
		events = append(events, e)
	}
	return events
}

// lastEntry returns the last event in which name was entered, or the zero value if there is none.
func lastEntry(events []holdEvent, name string) holdEvent {
	for _, e := range slices.Backward(events) {
		if e.what == enter && e.name == name {
			return e
		}
	}
	return holdEvent{}
}

// openEntries returns the entries that have no matching leave event.
func openEntries(events []holdEvent) (open []holdEvent) {
	for _, e := range events {
		switch e.what {
		case enter:
			open = append(open, e)
		case leave:
			open = slices.DeleteFunc(open, func(o holdEvent) bool { return o.name == e.name && o.epoch == e.epoch })
		}
	}
	return open
}

// checkOneHolder records a violation of check for each entry that overlaps with another one of its name, or whose epoch
// doesn't grow. noun says in the message what the names denote.
func (j *checker) checkOneHolder(check, noun string, events []holdEvent) {
	inside, last := map[string]int{}, map[string]int64{}
	for _, e := range events {
		if e.what == leave {
			inside[e.name]--
			continue
		}
		if inside[e.name] > 0 || e.epoch <= last[e.name] {
			j.addViolation(check, fmt.Errorf("%s %s: epoch %d began after epoch %d, with %d still inside",
				noun, e.name, e.epoch, last[e.name], inside[e.name]))
		}
		inside[e.name], last[e.name] = inside[e.name]+1, e.epoch
	}
}
