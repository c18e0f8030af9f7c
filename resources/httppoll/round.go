package httppoll

import (
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/sink"
)

// atOnce is how many items are delivered and then recorded together. After a crash in the middle of a list of a
// million, only these few are delivered again.
const atOnce = 1000

// round is one poll.
type round struct {
	*heldPoll
	began    time.Time
	record   record          // to be kept when all went well
	known    map[uint64]bool // as window.known has it
	messages []sink.Message  // for the sink
	items    []uint64        // those that the messages are made of, to be remembered when the sink has taken them
	again    []uint64        // to be remembered anew
	listed   int             // items that are remembered, or to be
	anchored bool            // a known item was listed, or none is expected
	asked    time.Duration   // as of a pull.Answer
	partial  error           // why not all that there was came through
}

func (h *heldPoll) newRound(began time.Time) *round {
	r := &round{heldPoll: h, began: began, record: h.record}
	r.record.Last = pull.Last{At: began.UTC().Truncate(time.Second)}
	return r
}

// run makes the poll. The error is a *pull.Trouble where polling again may help.
func (r *round) run() error {
	err := r.readPages()
	if errors.Is(err, errCursorInvalid) && (r.record.Cursor != r.spec.Cursor.Initial || r.record.EventID != "") {
		if err := r.resetCursor(err); err != nil {
			return err
		}
		if why, ok := errors.AsType[*pull.Trouble](err); ok && why.Asked == 0 {
			err = r.readPages()
		}
	}
	if err != nil {
		return err
	}
	r.spoil(r.record.idProblem)
	if r.listed > (r.spec.Dedupe.Max+1)/2 {
		r.spoil(fmt.Errorf("it listed %d items; dedupe.max must be twice that, or some come again", r.listed))
	}
	if r.asked >= pull.Long {
		r.record.Until = r.record.At.Add(r.asked)
	}
	if err := r.deliverAndRecord(r.record); err != nil || r.known == nil {
		return err
	}
	return r.forgetOldItems()
}

// forgetOldItems deletes the segments of the window that are too old or too many.
func (r *round) forgetOldItems() error {
	now := time.Now()
	for old := r.window.forget(now); len(old) > 0; old = r.window.forget(now) {
		if err := r.kept.Write(r.claim.Held, old...); err != nil {
			return err
		}
	}
	return nil
}

// wrapTrouble returns the *pull.Trouble for a response that can't be used.
func (s *spec) wrapTrouble(a *pull.Answer, err error) error {
	return &pull.Trouble{
		State: resources.StateBackingOff, Asked: a.Asked, Err: fmt.Errorf("poll %s: %w", s.Secrets.RedactURL(a.URL.String()), err),
	}
}

// message adds a message for the sink, if the filter wants it and the expressions of the spec can be evaluated on it.
// raw is its data if that is not data's JSON.
func (r *round) message(p *page, data any, raw []byte, id string) bool {
	m := sink.Message{
		ID: id, Source: "drm/" + r.claim.Key.String(), Type: "drm.http_poll.item", Time: time.Now(), Epoch: r.claim.Epoch, Node: r.claim.Node,
	}
	if raw != nil {
		m.Type, m.Data = "drm.http_poll.body", raw
	}
	terms := thing{p.nameless(data), id}
	if raw != nil && p.eventID != "" {
		terms.ID = p.eventID
	}
	wanted, err := r.spec.Wants(terms)
	if !wanted && err == nil {
		return false // and not counted: it may be listed for ever
	}
	r.o.Meter.Receive(Kind)
	r.o.Meter.Rates.Count(r.claim.Key, rates.Messages, 1)
	switch {
	case err != nil:
	case !r.spec.Transform.Empty():
		err = r.spec.MakeOf(p.original, terms, &m.Data, &m.ContentType)
	case raw == nil:
		m.Data, err = p.original.Encode(data)
	}
	if err != nil {
		r.o.Meter.Drop(Kind, resources.DropExpression, 1)
		r.spoil(fmt.Errorf("%q was dropped: %w", id, err))
		return false
	}
	r.o.Meter.Rates.Record(r.claim.Key, m.Epoch, m.Time, id, m.Data)
	r.seq++
	m.Seq = r.seq
	r.messages = append(r.messages, m)
	return true
}

// spoil notes why the poll is incomplete; the first reason counts.
func (r *round) spoil(why error) {
	if r.partial == nil {
		r.partial = why
	}
}

// flush delivers what has gathered and records that. The cursor stays where it is: after a crash, the server is asked
// for all of it again.
func (r *round) flush() error {
	so := r.heldPoll.record
	so.heard, so.Changes, so.Validators = r.record.heard, r.record.Changes, pull.Validators{}
	so.progress = r.record.progress
	return r.deliverAndRecord(so)
}

// deliverAndRecord delivers what has gathered, then writes a record of the poll and of the delivered items. If the run
// ends before the sink has everything, only the items that it has are recorded, while the claim lasts: the next holder
// asks the same again, and delivers the rest.
func (r *round) deliverAndRecord(so record) error {
	done, ended := r.send()
	now := time.Now()
	seen := r.window.add(append(r.again, r.items[:min(done, len(r.items))]...), now)
	r.items, r.again = r.items[:0], r.again[:0]
	if ended != nil {
		return errors.Join(ended, r.kept.Write(r.claim.Held, seen...))
	}
	return r.keep(so, seen, now)
}

// send hands messages to the sink, however long that takes; nothing is polled meanwhile. If the run ends before all are
// delivered, it returns how many were.
func (r *round) send() (done int, ended error) {
	if len(r.messages) == 0 {
		return 0, nil
	}
	done = len(r.messages)
	err := r.sink.Send(r.ctx, r.messages)
	clear(r.messages) // let go of the data
	r.messages = r.messages[:0]
	var cut *sink.EndedError
	if errors.As(err, &cut) {
		return cut.Done, err
	}
	if err != nil {
		r.spoil(err) // some were refused
	}
	return done, nil
}
