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

// batchSize is how many items are delivered and then recorded together. After a crash in the middle of a list of a
// million, only these few are delivered again.
const batchSize = 1000

// round is one poll.
type round struct {
	*poller
	startedAt      time.Time
	record         record          // to be kept when all went well
	known          map[uint64]bool // as window.known has it
	messages       []sink.Message  // for the sink
	items          []uint64        // those that the messages are made of, to be remembered when the sink has taken them
	refresh        []uint64        // to be remembered anew
	listed         int             // items that are remembered, or to be
	anchored       bool            // a known item was listed, or none is expected
	requestedDelay time.Duration   // as of a pull.Answer
	partial        error           // why not all that there was came through
}

func (h *poller) newRound(began time.Time) *round {
	r := &round{poller: h, startedAt: began, record: h.record}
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
		if failure, ok := errors.AsType[*pull.Trouble](err); ok && failure.Asked == 0 {
			err = r.readPages()
		}
	}
	if err != nil {
		return err
	}
	r.markPartial(r.record.idProblem)
	if r.listed > (r.spec.Dedupe.Max+1)/2 {
		r.markPartial(fmt.Errorf("it listed %d items; dedupe.max must be twice that, or some come again", r.listed))
	}
	if r.requestedDelay >= pull.Long {
		r.record.Until = r.record.At.Add(r.requestedDelay)
	}
	if err := r.deliverAndRecord(r.record); err != nil || r.known == nil {
		return err
	}
	return r.forgetOldItems()
}

// forgetOldItems deletes the segments of the window that are too old or too many.
func (r *round) forgetOldItems() error {
	now := time.Now()
	for old := r.window.evict(now); len(old) > 0; old = r.window.evict(now) {
		if err := r.store.Write(r.claim.Held, old...); err != nil {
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

// queueMessage adds a message for the sink, if the filter wants it and the expressions of the spec can be evaluated on it.
// raw is its data if that is not data's JSON.
func (r *round) queueMessage(p *page, data any, raw []byte, id string) bool {
	m := sink.Message{
		ID: id, Source: "drm/" + r.claim.Key.String(), Type: "drm.http_poll.item", Time: time.Now(), Epoch: r.claim.Epoch, Node: r.claim.Node,
	}
	if raw != nil {
		m.Type, m.Data = "drm.http_poll.body", raw
	}
	env := messageEnv{p.itemEnv(data), id}
	if raw != nil && p.eventID != "" {
		env.ID = p.eventID
	}
	wanted, err := r.spec.Wants(env)
	if !wanted && err == nil {
		return false // and not counted: it may be listed for ever
	}
	r.o.Meter.Receive(Kind)
	r.o.Meter.Rates.Count(r.claim.Key, rates.Messages, 1)
	switch {
	case err != nil:
	case !r.spec.Transform.Empty():
		err = r.spec.MakeOf(p.original, env, &m.Data, &m.ContentType)
	case raw == nil:
		m.Data, err = p.original.Encode(data)
	}
	if err != nil {
		r.o.Meter.Drop(Kind, resources.DropExpression, 1)
		r.markPartial(fmt.Errorf("%q was dropped: %w", id, err))
		return false
	}
	r.o.Meter.Rates.Record(r.claim.Key, m.Epoch, m.Time, id, m.Data)
	r.seq++
	m.Seq = r.seq
	r.messages = append(r.messages, m)
	return true
}

// markPartial notes why the poll is incomplete; the first reason counts.
func (r *round) markPartial(reason error) {
	if r.partial == nil {
		r.partial = reason
	}
}

// flush delivers what has gathered and records that. The cursor stays where it is: after a crash, the server is asked
// for all of it again.
func (r *round) flush() error {
	rec := r.poller.record
	rec.responseState, rec.Changes, rec.Validators = r.record.responseState, r.record.Changes, pull.Validators{}
	rec.progress = r.record.progress
	return r.deliverAndRecord(rec)
}

// deliverAndRecord delivers what has gathered, then writes a record of the poll and of the delivered items. If the run
// ends before the sink has everything, only the items that it has are recorded, while the claim lasts: the next holder
// asks the same again, and delivers the rest.
func (r *round) deliverAndRecord(rec record) error {
	done, stopErr := r.send()
	now := time.Now()
	seen := r.window.add(append(r.refresh, r.items[:min(done, len(r.items))]...), now)
	r.items, r.refresh = r.items[:0], r.refresh[:0]
	if stopErr != nil {
		return errors.Join(stopErr, r.store.Write(r.claim.Held, seen...))
	}
	return r.saveRecord(rec, seen, now)
}

// send hands messages to the sink, however long that takes; nothing is polled meanwhile. If the run ends before all are
// delivered, it returns how many were.
func (r *round) send() (done int, stopErr error) {
	if len(r.messages) == 0 {
		return 0, nil
	}
	done = len(r.messages)
	err := r.sink.Send(r.ctx, r.messages)
	clear(r.messages) // let go of the data
	r.messages = r.messages[:0]
	var interrupted *sink.EndedError
	if errors.As(err, &interrupted) {
		return interrupted.Done, err
	}
	if err != nil {
		r.markPartial(err) // some were refused
	}
	return done, nil
}

// queueContent queues the messages for a page.
func (r *round) queueContent(p *page) error {
	switch {
	case p.blank && !r.spec.Cursor.Extract.Empty(): // nothing since the cursor
	case r.spec.Emit == emitItems:
		return r.queueItems(p)
	case r.spec.Emit == emitChanged:
		return r.queueChange(p)
	case !p.repeated && !r.isExisting(p):
		r.queueMessage(p, p.Data, p.body, fmt.Sprintf("%d-%d", r.claim.Epoch, r.seq+1))
	}
	return nil
}

// isExisting reports whether unknown content at this point of a page is to be skipped. When the first pass is resumed,
// such content is new if the page was read before, or if it precedes all known items.
func (r *round) isExisting(p *page) bool {
	return r.record.Skipping && r.anchored && p.Page > r.record.PagesRead
}

func (r *round) queueChange(p *page) error {
	raw, content, err := r.spec.hashBody(p)
	if err != nil {
		return err
	}
	if len(r.spec.HashIgnore) > 0 && r.spec.Format == formatJSON && p.original == nil && !p.blank {
		r.markPartial(errors.New("hash_ignore has no effect, because the body is not JSON; set format"))
	}
	same := r.record.Content == content
	if !same && r.record.Hashes < hashVersion {
		oldRaw, oldContent, err := r.spec.legacySpec().hashBody(p)
		same = err == nil && (r.record.Content == oldContent || r.record.Print == oldRaw)
	}
	r.record.Content = content
	if same {
		return nil
	}
	r.record.Print = raw
	if !r.isExisting(p) {
		r.record.Changes++
		r.queueMessage(p, p.Data, p.body, fmt.Sprintf("%d-%s", r.record.Changes, raw))
	}
	return nil
}

func (r *round) queueItems(p *page) error {
	r.loadKnown()
	if len(p.ids) > 0 {
		r.record.idProblem = p.idProblem
		r.markPartial(p.idProblem)
	}
	var legacy []string
	if r.record.Hashes < hashVersion && r.spec.Format == formatXML {
		legacy = r.spec.legacyIDs(p)
	}
	for i, item := range p.Items {
		key := hashKey(r.chooseKey(p, item, p.ids[i]))
		needsRefresh, isKnown := r.known[key]
		r.anchored = r.anchored || isKnown
		switch {
		case isKnown && !needsRefresh:
		case needsRefresh, r.isExisting(p), legacy != nil && r.isKnown(legacy[i]):
			r.refresh = append(r.refresh, key)
		case r.queueMessage(p, item, nil, p.ids[i]):
			r.items = append(r.items, key)
		default:
			continue // it may be wanted when it is listed again
		}
		r.known[key] = false
		r.listed++
		if len(r.items)+len(r.refresh) >= batchSize {
			if err := r.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// chooseKey returns the key under which an item is remembered: normally its id. An existing item that the filter
// rejects is remembered by its hash, so that it is delivered when the item changes, but not when the filter does.
func (r *round) chooseKey(p *page, item any, id string) string {
	if !r.spec.SkipExisting || r.isKnown(id) {
		return id
	}
	hash, err := r.spec.hashValue(item)
	if err != nil {
		return id
	}
	key := id + "\x00" + hash
	if r.isKnown(key) {
		return key
	}
	if r.isExisting(p) {
		if wanted, _ := r.spec.Wants(messageEnv{p.itemEnv(item), id}); !wanted {
			return key
		}
	}
	return id
}

func (r *round) loadKnown() {
	if r.known == nil {
		r.known = r.window.knownItems(r.startedAt)
	}
}

func (r *round) isKnown(key string) bool {
	r.loadKnown()
	_, known := r.known[hashKey(key)]
	return known
}

// maxCursor is the longest cursor, in bytes.
const maxCursor = 64 << 10

// errCursorInvalid marks a response that matches cursor.invalid_when.
var errCursorInvalid = errors.New("the response matches cursor.invalid_when")

// responseEnv is the environment of cursor.invalid_when.
type responseEnv struct {
	Data    any               `expr:"data"`
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"`
}

// extractCursor returns the cursor after a page.
func (s *spec) extractCursor(p *page) (string, error) {
	if s.Cursor.Extract.Empty() {
		return p.Cursor, nil
	}
	value, err := p.evaluate(s.Cursor.Extract)
	switch cursor, ok := scalarText(value); {
	case err != nil && !p.blank:
		return "", fmt.Errorf("evaluate cursor.extract: %w", err)
	case !ok:
		return "", errors.New("evaluate cursor.extract: it is neither text nor a number")
	case len(cursor) > maxCursor:
		return "", fmt.Errorf("evaluate cursor.extract: it has %d bytes; no url takes more than %d", len(cursor), maxCursor)
	case cursor != "":
		return cursor, nil
	}
	return p.Cursor, nil
}

// checkCursor takes the results of a request. It returns err, or a *pull.Trouble that wraps errCursorInvalid.
func (s *spec) checkCursor(a *pull.Answer, err error) error {
	failure, failed := errors.AsType[*pull.Trouble](err)
	if failed {
		a = failure.Answer
	}
	if s.Cursor.InvalidWhen.Empty() || a == nil || a.Unchanged || a.Streamed {
		return err
	}
	p := s.newPage(a)
	values := responseEnv{Status: a.Status, Headers: p.Headers}
	if s.Cursor.InvalidWhen.Uses("data") {
		var malformed error
		values.Data, malformed = s.parseBody(p)
		if malformed != nil || failed && resources.IsJSON(p.body) {
			values.Data = resources.ParseData(p.body) // errors come as JSON whatever the format
		}
	}
	if invalid, _ := s.Cursor.InvalidWhen.Eval(values); !invalid { // most responses lack the member with the error code
		return err
	}
	if !failed {
		return s.wrapTrouble(a, fmt.Errorf("%w%s", errCursorInvalid, resources.Said(p.body)))
	}
	failure.Err = fmt.Errorf("%w; %w", failure.Err, errCursorInvalid)
	return failure
}

// resetCursor reports a gap, and forgets the cursor and the last event id once the sink has that report.
func (r *round) resetCursor(reason error) error {
	gap := resources.Gap{To: time.Now(), Reason: reason.Error()}
	if r.record.PagesRead == 0 {
		gap.From = r.poller.record.At
	}
	r.addGap(gap)
	r.record.Cursor, r.record.EventID, r.record.Validators = r.spec.Cursor.Initial, "", pull.Validators{}
	r.record.progress = progress{}
	return r.deliverAndRecord(r.record)
}

// addGap counts a gap and, with emit_gaps, queues its event for the next deliverAndRecord.
// Call that before taking items: it matches r.items with r.messages by index.
func (r *round) addGap(g resources.Gap) {
	r.o.Meter.Miss(Kind, g)
	if !r.spec.EmitGaps {
		return
	}
	r.seq++
	g.From, g.To = g.From.UTC(), g.To.UTC()
	data, _ := resources.EncodeJSON(g) // two times and a text: never fails
	r.messages = append(r.messages, sink.Message{
		ID: fmt.Sprintf("gap-%d-%d", r.claim.Epoch, r.seq), Source: "drm/" + r.claim.Key.String(), Type: "drm.http_poll.gap",
		Time: g.To, Epoch: r.claim.Epoch, Node: r.claim.Node, Seq: r.seq, Data: data,
	})
}
