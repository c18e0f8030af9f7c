//go:build linux && e2e

package conservation

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
)

// object is a JSON object.
type object = map[string]any

// feed is one resource, with its source and everything that has come out of it.
type feed struct {
	pair
	id       string
	spec     object
	sinkSpec object // the sink field of spec
	journal  *journal

	// The source sets these fields if they apply.
	publish          func([]message) error // passes messages to a source that is another process
	listAtSource     func() map[int]bool   // returns the numbers that the source keeps until drm has taken them
	survivesRestarts bool                  // the source forgets nothing in a restart

	warmUp   int    // the number of messages before the fault; the first of them may precede the first connection
	newest   int    // the highest number delivered
	record   record // sent and atSource are those of the last judgement
	blocker  string // the topic/id in a webhook's last blocked notice
	problems []string
}

func newFeed(p pair, to sink, r rules) *feed {
	f := &feed{pair: p, id: p.String(), journal: newJournal()}
	f.record = record{rules: r, replays: p.source.replays, delivered: map[int]bool{}, deadLetters: map[int]bool{}}
	f.sinkSpec = to.makeSpec(f.id)
	f.sinkSpec["retry"] = object{"initial": "50ms", "max": "300ms"}
	f.spec = object{"sink": f.sinkSpec, "notify": object{"topic": noticeTopic}}
	return f
}

// set adds fields to the spec.
func (f *feed) set(fields object) { maps.Copy(f.spec, fields) }

// key returns the resource's name, kind/id.
func (f *feed) key() string { return f.source.kind + "/" + f.id }

// cloudEvent has the members of a message, a gap or a notice that the record needs.
type cloudEvent struct {
	Source, Type string
	Data         struct {
		gap
		N     json.Number // a string in the entry of a Redis stream
		Lost  int
		Event string
	}
}

// recordDelivery records an event that the sink has accepted.
func (f *feed) recordDelivery(e cloudEvent) error {
	if strings.HasSuffix(e.Type, ".gap") {
		f.record.gaps = append(f.record.gaps, e.Data.gap)
		return nil
	}
	number, err := f.readNumber(e)
	if err == nil {
		f.record.delivered[number], f.newest = true, max(f.newest, number)
		if w := f.record.webhook; w != nil {
			w.arrivals = append(w.arrivals, number)
		}
	}
	return err
}

// recordDeadLetter records an event of the dead-letter topic. A gap that is a dead letter excuses nothing, because the
// sink has not got it.
func (f *feed) recordDeadLetter(e cloudEvent) error {
	if strings.HasSuffix(e.Type, ".gap") {
		return nil
	}
	number, err := f.readNumber(e)
	if err == nil {
		f.record.deadLetters[number] = true
	}
	return err
}

func (f *feed) recordNotice(e cloudEvent) error {
	switch e.Type {
	case "drm." + f.source.kind + ".failing":
		f.record.noticedLost += e.Data.Lost
	case "drm.webhook.blocked":
		f.blocker = e.Data.Event
	}
	return nil
}

func (f *feed) readNumber(e cloudEvent) (int, error) {
	number, err := e.Data.N.Int64()
	if sent := f.countSent(); err != nil || number < 1 || int(number) > sent {
		return 0, fmt.Errorf("want a number from 1 to %d, got %q", sent, e.Data.N)
	}
	return int(number), nil
}

func (f *feed) countSent() int { return len(f.journal.read().messages) }
