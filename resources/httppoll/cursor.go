package httppoll

import (
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/sink"
)

// maxCursor is the longest cursor, in bytes.
const maxCursor = 64 << 10

// errCursorInvalid marks a response that matches cursor.invalid_when.
var errCursorInvalid = errors.New("the response matches cursor.invalid_when")

// response is the environment of cursor.invalid_when.
type response struct {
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
	switch cursor, ok := text(value); {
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
	why, failed := errors.AsType[*pull.Trouble](err)
	if failed {
		a = why.Answer
	}
	if s.Cursor.InvalidWhen.Empty() || a == nil || a.Unchanged || a.Streamed {
		return err
	}
	p := s.newPage(a)
	values := response{Status: a.Status, Headers: p.Headers}
	if s.Cursor.InvalidWhen.Uses("data") {
		var malformed error
		if values.Data, malformed = s.parseBody(p); malformed != nil || failed && resources.IsJSON(p.body) {
			values.Data = resources.ParseData(p.body) // errors come as JSON whatever the format
		}
	}
	if invalid, _ := s.Cursor.InvalidWhen.Eval(values); !invalid { // most responses lack the member with the error code
		return err
	}
	if !failed {
		return s.wrapTrouble(a, fmt.Errorf("%w%s", errCursorInvalid, resources.Said(p.body)))
	}
	why.Err = fmt.Errorf("%w; %w", why.Err, errCursorInvalid)
	return why
}

// resetCursor reports a gap, and forgets the cursor and the last event id once the sink has that report.
func (r *round) resetCursor(why error) error {
	gap := resources.Gap{To: time.Now(), Reason: why.Error()}
	if r.record.PagesRead == 0 {
		gap.From = r.heldPoll.record.At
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
