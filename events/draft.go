package events

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// draft is an event on its way into etcd.
//
// An id that a publisher chose is unique only within its topic and source: two shops may both have an order 1, and so
// may an invoice. But a receiver sees the ID alone, and ignores one that it has seen. So the first event gets the id as
// its ID, which is recorded under claim and deleted with the event. Any other gets the id with a mark of its topic and
// source behind it.
type draft struct {
	receipt *Receipt
	topic   string
	path    string
	value   []byte
	anyTime bool // we chose its time, so the publisher's next attempt will have another
	unknown bool // it was sent, and nobody knows what became of it

	marked string // its path if another event has the id; "" if none can
	claim  string // the key that records that the id is taken; "" if none is needed
	rev    int64  // of that record, if there is one for this topic

	skipClaim bool // the user may not write claim
}

// takenRoot is the path below which it is on record who has an id: the name of a topic.
const takenRoot = "taken/"

// ClaimOn returns the key that may record that an event has its id, and that is to be deleted with the event; "" if no
// publisher chose the id.
func ClaimOn(path string) string {
	id := path[strings.LastIndexByte(path, '/')+1:]
	if strings.HasPrefix(id, newPrefix) {
		return ""
	}
	return takenRoot + id
}

func newDraft(e Event, r *Receipt, newest bool) (*draft, error) {
	chosen := newest && e.OwnID != ""
	if e.ID == "" {
		e.ID = newID()
	}
	if err := CheckTopic(e.Topic); err != nil {
		return nil, err
	}
	if !validID(e.ID) {
		return nil, fmt.Errorf("%w: its id is %q; it must be 1 to %d letters, digits, - and _", ErrInvalid, e.ID, maxID)
	}
	r.ID = e.ID
	d := &draft{receipt: r, topic: e.Topic, path: Root + e.Topic + "/" + e.ID, anyTime: e.Time.IsZero()}
	now := time.Now()
	if d.anyTime {
		e.Time = now
	}
	if e.Published = now; !newest {
		e.Published, e.OwnID, e.Bare = time.Time{}, "", nil
	}
	if chosen {
		d.marked, d.claim = Root+e.Topic+"/"+markedID(e), takenRoot+e.ID
	}
	var err error
	d.value, err = encode(e)
	return d, err
}

// markedID is the ID of an event whose id is taken by one of another topic or source.
func markedID(e Event) string {
	sum := sha256.Sum256([]byte(e.Topic + "\x00" + cmp.Or(e.Source, sourceOf(e.Topic))))
	mark := strings.ToLower(base32.StdEncoding.EncodeToString(sum[:])[:12])
	if id := e.ID + "-" + mark; len(id) <= maxID {
		return id
	}
	return derivedID(e.ID+"-"+mark, 0)
}

// writes is how many ops it takes.
func (d *draft) writes() int {
	if d.claim != "" && d.rev == 0 && !d.skipClaim {
		return 2
	}
	return 1
}

// ops are the writes of drafts: first one for each, in their order, and then the claims on ids.
func ops(group []*draft, on cluster.LeaseID) []cluster.Op {
	all := make([]cluster.Op, len(group), 2*len(group))
	for i, d := range group {
		all[i] = cluster.Op{If: d.guards(), Path: d.path, Value: d.value, Lease: on}
		if d.writes() > 1 {
			all = append(all, cluster.Op{If: d.guards(), Path: d.claim, Value: []byte(d.topic), Lease: on})
		}
	}
	return all
}

// guards hold while the event is not there, under neither name, and its id is not taken.
func (d *draft) guards() []cluster.Guard {
	all := []cluster.Guard{{Path: d.path}}
	if d.claim != "" {
		all = append(all, cluster.Guard{Path: d.marked}, cluster.Guard{Path: d.claim, Rev: d.rev})
	}
	return all
}

// judge takes in the outcome of a write, and tells whether the draft is done with. Else it is written once more, under
// another name.
func (d *draft) judge(result cluster.Result, rev int64) bool {
	if !result.Done {
		return d.see(result.Read)
	}
	d.receipt.At = Position{Rev: rev, Name: strings.TrimPrefix(d.path, Root)}
	return true
}

// see takes in the keys that the guards are about, and tells whether the event is published, or never will be.
func (d *draft) see(found []cluster.Record) bool {
	said := Event{Topic: d.topic}
	said.decode(d.value)
	for _, r := range found[:min(len(found), 2)] {
		if r.Deleted {
			continue
		}
		there := readEvent(r)
		if d.claim != "" && there.Source != said.Source {
			d.rename()
			return false
		}
		d.compare(&there, &said)
		return true
	}
	switch {
	case d.claim == "" || len(found) < 3: // it was there a moment ago
	case found[2].Deleted:
		d.rev = 0
	case string(found[2].Value) == d.topic:
		d.rev = found[2].Rev // of an event that was deleted by hand
	default:
		d.rename()
	}
	return false
}

// rename gives the event the name that no other can have.
func (d *draft) rename() {
	d.path, d.marked, d.claim, d.rev = d.marked, "", "", 0
	d.receipt.ID = strings.TrimPrefix(d.path, Root+d.topic+"/")
}

// look finds out which of many events exist already, and which ids are taken, and returns those to write. Events
// published together must stay in order, so their names must be known before the first write.
func (p *Publisher) look(ctx context.Context, drafts []*draft) []*draft {
	var paths []string
	for _, d := range drafts {
		if d.claim != "" {
			paths = append(paths, d.path, d.marked, d.claim)
		}
	}
	if len(paths) == 0 {
		return drafts
	}
	found, err := p.store.Read(ctx, paths...)
	if err != nil {
		return drafts // the writes will tell
	}
	return slices.DeleteFunc(drafts, func(d *draft) bool {
		if d.claim == "" {
			return false
		}
		its := found[:3]
		found = found[3:]
		return d.see(its)
	})
}

// compare fills in the receipt of an event whose ID is there.
func (d *draft) compare(there, said *Event) {
	d.receipt.ID, d.receipt.At = there.ID, there.At
	switch {
	case !same(there, said, d.anyTime):
		d.receipt.Err = fmt.Errorf("publish event %s: %w; give it another, or none", d.receipt.ID, ErrConflict)
		d.receipt.Found = *there
	case !d.unknown:
		d.receipt.Duplicate = true
	}
}
