package httppoll

import (
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/feed/rates"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/sink"
)

// batchSize is the number of items that are delivered and then recorded together. It bounds the duplicates after a
// crash in the middle of a long list.
const batchSize = 1000

// round holds the state of one poll.
type round struct {
	*poller
	startedAt      time.Time
	record         record          // to be stored if the poll succeeds
	known          map[uint64]bool // see dedupeWindow.knownItems
	messages       []sink.Message  // queued for the sink
	items          []uint64        // keys of the queued items, added to the window once the sink accepts them
	refresh        []uint64        // keys to add to the window without delivering them
	listed         int             // listed items that are or will be in the window
	anchored       bool            // a known item was listed, or none is expected
	requestedDelay time.Duration   // see pull.Answer.Asked
	partial        error           // why the poll was only partly successful
}

func (p *poller) newRound(began time.Time) *round {
	r := &round{poller: p, startedAt: began, record: p.record}
	r.record.Last = pull.Last{At: began.UTC().Truncate(time.Second)}
	return r
}

// run performs the poll. The error is a *pull.Trouble if a retry may help.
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
		r.markPartial(fmt.Errorf("the server listed %d items; dedupe.max must be twice that, or some are delivered again", r.listed))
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

// queueMessage applies filter and transform to data, queues the result for the sink, and reports whether it did. raw is
// the body if the message is a whole body or event, and nil if it is an item.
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
		return false // not counted, because the item may be listed forever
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

// markPartial records why the poll is incomplete. Only the first reason is kept.
func (r *round) markPartial(reason error) {
	if r.partial == nil {
		r.partial = reason
	}
}

// flush delivers the queued messages and records them, in the middle of a poll. The stored cursor does not advance, so
// after a crash everything since the cursor is requested again.
func (r *round) flush() error {
	rec := r.poller.record
	rec.responseState, rec.Changes, rec.Validators = r.record.responseState, r.record.Changes, pull.Validators{}
	rec.progress = r.record.progress
	return r.deliverAndRecord(rec)
}

// deliverAndRecord delivers the queued messages, then stores rec and the delivered items. If the run ends before the
// sink has accepted everything, only the accepted items are stored, provided the claim still holds. The next holder
// repeats the request and delivers the rest.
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

// send writes the queued messages to the sink and blocks until it accepts them, which applies backpressure to polling.
// If the run ends first, send returns the number of delivered messages and the cause.
func (r *round) send() (done int, stopErr error) {
	if len(r.messages) == 0 {
		return 0, nil
	}
	done = len(r.messages)
	err := r.sink.Send(r.ctx, r.messages)
	clear(r.messages) // release the data
	r.messages = r.messages[:0]
	var interrupted *sink.EndedError
	if errors.As(err, &interrupted) {
		return interrupted.Done, err
	}
	if err != nil {
		r.markPartial(err) // the sink rejected some messages
	}
	return done, nil
}

// queueContent queues the messages for a page, according to emit.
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

// queueChange queues the body of p if its content differs from the recorded one.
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

// queueItems queues the items of p that are not in the dedupe window, and flushes after every batchSize items.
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
			continue // not remembered: the filter may accept the item later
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

// loadKnown builds r.known from the dedupe window on first use.
func (r *round) loadKnown() {
	if r.known == nil {
		r.known = r.window.knownItems(r.startedAt)
	}
}

// isKnown reports whether key is in the dedupe window or was seen earlier in this poll.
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
		return "", errors.New("evaluate cursor.extract: the result is neither text nor a number")
	case len(cursor) > maxCursor:
		return "", fmt.Errorf("evaluate cursor.extract: the cursor has %d bytes; the limit is %d", len(cursor), maxCursor)
	case cursor != "":
		return cursor, nil
	}
	return p.Cursor, nil
}

// checkCursor applies cursor.invalid_when to the result of a request. If the response matches, it returns a
// *pull.Trouble that wraps errCursorInvalid. Otherwise it returns err.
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
			values.Data = resources.ParseData(p.body) // error responses may be JSON in any format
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

// resetCursor reports a gap, and resets the cursor and the last event id once the sink has accepted the report.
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

// addGap counts a gap and, with emit_gaps, queues its event. Call deliverAndRecord before queuing any items, because it
// matches r.items with r.messages by index.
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
