//go:build linux

package conservation

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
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
	mirror   *mirror // nil unless the feed follows devices

	// The source sets these fields if they apply.
	publish      func([]message) error // passes messages to a source that is another process
	listAtSource func() map[int]bool   // returns the numbers that the source keeps until drm has taken them
	// listPosition returns texts that the resource's state in etcd contains once its position is after a message.
	listPosition     func(message) []string
	survivesRestarts bool // the source forgets nothing in a restart

	newest   int    // the highest number delivered
	record   record // sent and atSource are those of the last judgement
	blocker  string // the topic/id in a webhook's last blocked notice
	problems []string
}

func newFeed(p pair, id string, to sink, r rules) *feed {
	f := &feed{pair: p, id: id, journal: newJournal()}
	r.rejects = r.rejects || r.resends && p.sink.reorders
	r.resends = r.resends || r.stops && p.sink.sharesWrites
	f.record = record{
		rules: r, replays: p.source.replays, expires: p.source.expires, delivered: map[int]bool{}, deadLetters: map[int]bool{},
	}
	f.sinkSpec = to.makeSpec(f.id)
	f.sinkSpec["retry"] = object{"initial": "50ms", "max": "300ms"}
	f.spec = object{"sink": f.sinkSpec, "notify": object{"topic": noticeTopic}}
	return f
}

// set adds fields to the spec.
func (f *feed) set(fields object) { maps.Copy(f.spec, fields) }

// addFilter adds a condition to the spec's filter.
func (f *feed) addFilter(condition string) {
	if old, found := f.spec["filter"]; found {
		condition = fmt.Sprintf("(%s) && (%s)", old, condition)
	}
	f.spec["filter"] = condition
}

// key returns the resource's name, kind/id.
func (f *feed) key() string { return f.source.kind + "/" + f.id }

// cloudEvent has the members of a message, a gap or a notice that the record needs. A json.Number is a string in a
// topic or in the entry of a Redis stream.
type cloudEvent struct {
	Source, Type     string
	DRMEpoch, DRMSeq json.Number
	Data             struct {
		gap
		N               json.Number
		Text, Part, Pad string
		Lost            int
		Event           string
	}

	destination string
	text        []byte // the whole event
}

func (e cloudEvent) isGap() bool { return strings.HasSuffix(e.Type, ".gap") }

// recordDelivery records an event that the sink has accepted.
func (f *feed) recordDelivery(e cloudEvent) error {
	if want := f.sink.findDestination(f.id, e); e.destination != want {
		return fmt.Errorf("want the destination %q, got %q", want, e.destination)
	}
	if f.mirror != nil {
		return f.mirror.receive(e.text)
	}
	number, err := f.recordArrival(e)
	if number > 0 {
		f.record.delivered[number], f.newest = true, max(f.newest, number)
	}
	return err
}

// recordDeadLetter records an event of the dead-letter topic, which is where the spec sends gaps too while the sink
// fails.
func (f *feed) recordDeadLetter(e cloudEvent) error {
	number, err := f.recordArrival(e)
	if number > 0 {
		f.record.deadLetters[number] = true
	}
	return err
}

// recordArrival adds a message or a gap to the feed's arrivals. It returns the number of a message.
func (f *feed) recordArrival(e cloudEvent) (number int, err error) {
	if !e.isGap() {
		if number, err = f.checkContent(e); err != nil {
			return 0, err
		}
	}
	if w := f.record.webhook; w != nil {
		w.arrivals = append(w.arrivals, number)
		return number, nil
	}
	epoch, _ := e.DRMEpoch.Int64()
	seq, _ := e.DRMSeq.Int64()
	if epoch == 0 || seq == 0 {
		return 0, fmt.Errorf("want drmepoch and drmseq, got %q and %q", e.DRMEpoch, e.DRMSeq)
	}
	f.record.arrivals = append(f.record.arrivals, arrival{position{epoch, seq}, e.destination, number, e.Data.gap})
	return number, nil
}

// checkContent returns the number of a message, or an error unless the feed's source has sent it like that.
func (f *feed) checkContent(e cloudEvent) (int, error) {
	sent := f.journal.read().messages
	number, err := strconv.Atoi(e.Data.N.String())
	if err != nil || number < 1 || number > len(sent) {
		return 0, fmt.Errorf("want a number from 1 to %d, got %q", len(sent), e.Data.N)
	}
	got := payload{N: number, Text: e.Data.Text, Part: e.Data.Part, Pad: e.Data.Pad}
	if want := f.makePayload(sent[number-1]); got != want {
		return 0, fmt.Errorf("want the data %.200s", encodeJSON(want))
	}
	return number, nil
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

func (f *feed) countSent() int { return len(f.journal.read().messages) }
