package httppoll

import (
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
)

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
	switch cursor, ok := pipeline.FormatScalar(value); {
	case err != nil && !p.blank:
		return "", fmt.Errorf("evaluate cursor.extract: %w", err)
	case !ok:
		return "", pipeline.RejectResult("cursor.extract", value)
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

// resetCursor reports a gap, and resets the cursor and the last event id. That is stored once the sink has the gap.
func (r *round) resetCursor(reason error) error {
	gap := resources.Gap{To: time.Now(), Reason: reason.Error()}
	if r.record.PagesRead == 0 {
		gap.From = r.poller.record.At
	}
	r.feed.QueueGap(gap)
	r.record.Cursor, r.record.EventID, r.record.Validators = r.spec.Cursor.Initial, "", pull.Validators{}
	r.record.progress = progress{}
	return r.deliverAndRecord(r.record)
}
