package httppoll

import (
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/sink"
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
	Event   string            `expr:"event"` // the name of a server-sent event
}

// AllowLazyValues implements expr.LazyEnv.
func (responseEnv) AllowLazyValues() {}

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

// checkCursor applies cursor.invalid_when to the result of a request, or to the named event of a stream. If the
// response matches, it returns a *pipeline.Failure that wraps errCursorInvalid. Otherwise it returns err.
func (s *spec) checkCursor(resp *polling.Response, event string, err error) error {
	failure, failed := errors.AsType[*pipeline.Failure](err)
	if s.Cursor.InvalidWhen.Empty() || resp == nil || resp.Unchanged || resp.Streamed {
		return err
	}
	p, _ := s.newPage(resp) // an error response need not be valid text
	values := responseEnv{Status: resp.Status, Headers: p.Headers, Event: event}
	if s.Cursor.InvalidWhen.Uses("data") {
		var malformed error
		values.Data, malformed = s.parseBody(p)
		if malformed != nil || failed && scan.Valid(p.body) {
			values.Data = s.parseAnyBody(p.body) // error responses may be JSON in any format
		}
	}
	if invalid, _ := s.Cursor.InvalidWhen.Eval(values); !invalid { // most responses lack the member with the error code
		return err
	}
	if !failed {
		return s.newFailure(resp, fmt.Errorf("%w%s", errCursorInvalid, quoteBody(p.body)))
	}
	failure.Err = fmt.Errorf("%w; %w", failure.Err, errCursorInvalid)
	return failure
}

// resetCursor reports a gap, and resets the cursor and the last event id. That is stored once the sink has the gap. The
// gap has no start, because the cursor may have been any way behind.
func (r *round) resetCursor(reason error) error {
	r.out.feed.EndGap(sink.Gap{Reason: reason.Error()})
	r.record.Cursor, r.record.EventID, r.record.Validators = r.spec.Cursor.Initial, "", polling.Validators{}
	r.record.progress = progress{}
	r.out.store.backlog.passCursor(r.record.Cursor)
	return r.out.deliverAndRecord(*r.record)
}
