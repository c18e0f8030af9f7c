package httppoll

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/sink"
	"github.com/drm-cluster/drm/resources/internal/stream"
)

// saveInterval limits the writes of a busy stream's position. After a crash, the events since the last write come again.
const saveInterval = time.Second

// streamRecord is the stored state of a stream, beside record.EventID.
type streamRecord struct {
	Request string     `json:"request"` // see hashRequest
	Subject string     `json:"subject"` // see spec.streamSubject; 0.7 stores none
	Framing string     `json:"framing"`
	IDs     stream.IDs `json:"ids,omitzero"`
}

// hashRequest identifies the request of a spec, with the credentials in it. Edits of other fields keep a stream's position.
func (s *spec) hashRequest() string {
	return shortHash(s.WrittenURL, s.describeQuery(), s.Method, s.Body.text)
}

// checkStreamFields returns an error if the spec has fields that can't apply to a stream.
func (s *spec) checkStreamFields() error {
	return errors.Join(
		specs.InvalidIf(s.Pagination.Type != paging.None, "pagination", "has no effect on a stream"),
		specs.InvalidIf(s.Format == formatCSV, "format", `is "csv", which has no effect on a stream`),
		specs.InvalidIf(s.Charset != "", "charset", "has no effect on a stream"),
		specs.InvalidIf(s.Emit == emitDiff, "emit", `is "diff", which compares whole lists, and a stream has none`),
		specs.InvalidIf(s.SkipExisting, "skip_existing", "has no effect on a stream"),
		specs.InvalidIf(len(s.HashIgnore) > 0 && s.Emit != emitItems, "hash_ignore", `has no effect on a stream unless emit is "items"`),
	)
}

// isStream reports whether the spec requires a stream.
func (s *spec) isStream() bool { return s.Mode == stream.SSE || s.Mode == stream.Lines }

// checkStream validates reconnect and, if the spec requires a stream, rejects the fields that cannot apply to one.
func (s *spec) checkStream() error {
	if s.isStream() {
		return errors.Join(s.Reconnect.Check(), s.checkStreamFields())
	}
	return s.Reconnect.Check()
}

// newStream returns the stream state of a run whose record is loaded.
func (p *poller) newStream(c cluster.Claim) *stream.Stream {
	old := p.store.record.Stream.Request
	p.spec.streamSubject = control.HashRequest(c.Spec, "url", "query", "method", "body")
	if old != "" && old != p.spec.hashRequest() && p.store.record.Stream.Subject != p.spec.streamSubject {
		p.store.record.Stream, p.store.record.EventID = streamRecord{}, ""
	}
	s := stream.New(&p.spec.Options, p.store.record.Stream.Framing)
	s.Gap, s.Gauge, s.Feed, s.Memory = p.feed.FindGapBefore(c), &p.feed.Gauge, p.feed, &p.memory
	if s.Gap == nil && old != "" {
		s.Gap = pipeline.NewRemovalGap()
	}
	s.JSONLines, s.Finite = p.spec.Format == formatLines, true
	return s
}

// warnOfUnnamedEvent logs p.nameWarning for the first event of a run that has data and no name, unless the server has
// written the name "message" before. The status doesn't show it, because the spec may be meant to skip such events.
func (p *poller) warnOfUnnamedEvent(events []stream.Event) {
	for _, e := range events {
		switch {
		case p.nameWarning == nil:
			return
		case e.Name == stream.BrowserName:
			p.nameWarning = nil
		case e.Name == "" && len(e.Data) > 0:
			p.feed.LogProblem("an event has no name", p.nameWarning, false)
			p.nameWarning = nil
		}
	}
}

// connection delivers the events of one response:
//
//	open ─▶ event ─▶ gap, unless its id shows a resume ─▶ items ─▶ sink ─▶ position
type connection struct {
	spec   *spec
	stream *stream.Stream
	out    *delivery
	pager  *paging.Pager

	identifier *stream.Identifier // nil until the stream is open
	gap        *sink.Gap          // before this connection, until it is queued or excused
	awaited    bool               // the server was asked to resume, and has not shown yet whether it does
	excused    *sink.Gap          // the gap that the resume seems to have filled; reported if later ids show that it did not
	hadCursor  bool               // cursor.extract has worked on an event

	reportsError bool // an event has matched the expression "error"

	mu        sync.Mutex  // excludes the timers
	gapTimer  *time.Timer // ends the gap of a quiet stream; nil if none is to be ended
	saveTimer *time.Timer // stores the position; nil if the stored one is current
	timerErr  error
}

// deliverEvents serves polling.Request.Events. The position advances only when the sink has the events.
func (c *connection) deliverEvents(events []stream.Event) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.identifier == nil {
		return c.open()
	}
	record := &c.out.record
	record.EventID = c.stream.LastID
	c.out.feed.SetHasPosition(record.EventID != "" || !c.spec.Cursor.Extract.Empty() || c.spec.Emit == emitItems)
	for _, e := range events {
		if err := c.queueEvent(e); err != nil {
			if _, ok := errors.AsType[*pipeline.Failure](err); !ok {
				return err
			}
			record.EventID = stream.UsableID(e.ID)
			return cmp.Or(c.commit(), err)
		}
	}
	return cmp.Or(c.timerErr, c.commit())
}

// open prepares the connection. The gap before it stays open until an event arrives, and is closed if the event shows
// that the server has resumed. A cursor closes it at once.
func (c *connection) open() error {
	record, store := &c.out.record, c.out.store
	c.gap, c.stream.Gap = c.stream.Gap, nil
	if store.discarded != "" {
		c.gap = nil // reportDiscarded reports one
	}
	if err := store.reportDiscarded(); err != nil {
		return err
	}
	store.leftovers.reportLost(c.out.feed)
	isEdited := c.gap != nil && record.Stream.Request != "" && record.Stream.Request != c.spec.hashRequest()
	if isEdited {
		c.gap.Reason = pipeline.NewCredentials
	}
	record.Stream.Request, record.Stream.Framing, record.progress = c.spec.hashRequest(), c.stream.Framing, progress{}
	record.Stream.Subject = c.spec.streamSubject
	c.out.watermark, c.out.endGap = &c.stream.Watermark, c.endGap
	c.out.feed.ShowProblem(c.spec.checkStreamFields())
	c.identifier, c.awaited = stream.NewIdentifier(&record.Stream.IDs, c.stream.LastID, !c.spec.Cursor.InvalidWhen.Empty())
	hasCursor := record.Cursor != c.spec.Cursor.Initial
	c.stream.Watermark.Replays = c.stream.Watermark.Replays || record.Cursor != ""
	switch {
	case c.awaited && !isEdited, c.gap == nil:
	case hasCursor && !isEdited:
		c.gap = nil
	default:
		c.gapTimer = limit.AfterFunc(c.out.store.held, pipeline.QuietWait, c.endQuietGap)
	}
	return c.out.deliverAndRecord(*record)
}

// endGap queues the open gap, if there is one.
func (c *connection) endGap() {
	if c.gap != nil {
		c.out.feed.EndGap(*c.gap)
	}
	c.gap, c.awaited = nil, false
}

// endQuietGap is the callback of c.gapTimer.
func (c *connection) endQuietGap() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.gapTimer != nil && c.gap != nil {
		c.endGap()
		c.timerErr = cmp.Or(c.timerErr, c.out.feed.Flush())
	}
}

// identifyEvent returns the id that the server has given to an event, or "", and judges the resume by it.
func (c *connection) identifyEvent(e stream.Event) string {
	id, jumped := c.identifier.Identify(e)
	switch {
	case jumped:
		c.gap, c.excused = cmp.Or(c.excused, c.gap), nil
		c.endGap()
	case c.awaited && id != "":
		c.excused, c.gap, c.awaited = c.gap, nil, false
	}
	return id
}

// queueEvent queues the messages for an event. It returns a *pipeline.Failure if the event ends the stream.
func (c *connection) queueEvent(e stream.Event) error {
	feed := c.out.feed
	feed.Observe("event", e.ID, e.Data)
	feed.CountMessage()
	feed.RecordMessage(c.stream.Watermark.ReadAt, e.ID, e.Data)
	wasTrailing, position := c.out.record.Stream.IDs.Trailing, feed.Position()
	id := c.identifyEvent(e)
	resp := &polling.Response{URL: c.pager.URL(), Status: http.StatusOK, Body: e.Data}
	if c.spec.Control.MatchBody(relink.Env{Event: e.Name}, e.Data) {
		return &pipeline.Failure{State: control.StateAuthFailed, Retry: pipeline.RetryAuth, Err: fmt.Errorf("the server sent an event%s; %w", quoteBody(e.Data), relink.ErrDeclared)}
	}
	if err := c.spec.checkCursor(resp, e.Name, nil); err != nil {
		return err
	}
	endTurn := func() {}
	if c.spec.needsParsedBody() {
		endTurn = feed.AwaitParsing(e.Data)
	}
	defer endTurn()
	p, value, err := c.parseEvent(resp, e)
	if refused := c.spec.evaluateError(p); refused != nil {
		c.reportsError = true
		return c.spec.newFailure(resp, refused)
	}
	switch {
	case err != nil:
		c.endGap()
		feed.Drop(metrics.DropExpression, err, c.stream.Watermark.FindGapStart())
		c.extractCursor(p)
	case p.ids != nil:
		ids := c.out.resolveIDs(p)
		endTurn()
		c.updateReplays()
		if err := c.out.queueItems(p, ids); err != nil {
			return err
		}
		c.extractCursor(p)
	default:
		batch := c.makeItems(p, e, id, value)
		c.extractCursor(p) // now, so that p is not kept while the sink is awaited
		if endTurn(); !batch.IsEmpty() {
			c.endGap()
			c.updateReplays()
			_, _ = feed.Queue(&batch) // it fails only after the run has ended, which Flush reports
		}
	}
	if feed.Position() == position && !wasTrailing { // a greeting or a farewell needn't come again
		c.out.record.Stream.IDs.Trailing = false
	}
	return nil
}

// makeItems applies the rules to an event that is not deduplicated. id is the result of identifyEvent.
func (c *connection) makeItems(p *page, e stream.Event, id string, value any) pipeline.Batch {
	m, env := sink.Item{ID: id, Type: typeBody, Data: e.Data, Since: c.stream.Watermark.FindGapStart()}, p.makeItemEnv(value)
	if c.spec.Emit == emitChanged && !c.spec.Items.Empty() {
		m.Type = typeItem
		return c.spec.ApplyToItems(c.out.feed, nil, m, value, env, p.Items)
	}
	env.ID = e.ID
	return c.spec.ApplyToWhole(c.out.feed, nil, m, value, env)
}

// extractCursor moves the cursor past an event. It is usual that some events are of another type, so the status shows a
// failure only until cursor.extract has worked once.
func (c *connection) extractCursor(p *page) {
	cursor, err := c.spec.extractCursor(p)
	c.out.record.Cursor = cmp.Or(cursor, c.out.record.Cursor)
	if !c.hadCursor {
		c.hadCursor = err == nil
		c.out.feed.ShowProblem(cmp.Or(err, c.spec.checkStreamFields()))
	}
}

// parseEvent returns an event as a page, and its parsed data. The page has ids if its items are to be deduplicated.
func (c *connection) parseEvent(resp *polling.Response, e stream.Event) (p *page, value any, err error) {
	s := c.spec
	p = &page{source: resp, body: e.Data}
	p.Status, p.Page, p.Cursor, p.Event = resp.Status, 1, c.out.record.Cursor, e.Name
	p.Time, p.PollTime = c.pager.StartedAt(), c.pager.StartedAt()
	switch {
	case !s.needsParsedBody():
		return p, nil, nil
	case s.Format == formatXML:
		value, err = s.parseBody(p)
	default:
		value = s.parseEventData(e.Data)
	}
	p.Data, p.Items = value, []any{value}
	if scan.Valid(e.Data) {
		p.original = &expr.Original{Raw: e.Data, Value: value}
	}
	if s.Format == formatLines { // as in a poll, data is the list of lines; an expression for one line works too
		p.Data, p.fallback = p.Items, value
	}
	if err == nil && !s.Items.Empty() {
		p.Items, err = c.listEventItems(p)
	}
	serverIDs := c.stream.Framing == stream.SSE && s.ID.Empty() && s.Items.Empty() && len(s.HashIgnore) == 0
	if err == nil && s.Emit == emitItems && !serverIDs {
		err = c.out.identifyItems(p)
	}
	return p, value, err
}

// parseEventData is expr.ParseData, except that it leaves a list unparsed that will be kept while the sink is awaited.
func (s *spec) parseEventData(data []byte) any {
	if s.Emit == emitItems && len(data) >= lazy.LargeSize {
		if value, err := lazy.ParseJSON(data, int(s.MaxBody)); err == nil {
			return value
		}
	}
	return expr.ParseData(data)
}

// listEventItems returns the items of an event.
func (c *connection) listEventItems(p *page) ([]any, error) {
	if c.spec.Format == formatXML {
		return c.spec.listXML(p)
	}
	result, err := p.evaluate(c.spec.Items)
	return c.out.feed.ListItems(p.Data, result, err)
}

// updateReplays tells the feed whether the events so far would come again. It must precede each wait for the sink. The
// next run asks for the events after the old position, so the first events of a stream can't be replayed.
func (c *connection) updateReplays() {
	old, now := &c.out.store.record, &c.out.record
	hadCursor, ids := old.Cursor != "" && now.Cursor != c.spec.Cursor.Initial, &now.Stream.IDs
	c.out.feed.SetReplays(now.EventID != "" && old.EventID != "" && !ids.Repeats && !ids.Trailing || hadCursor)
}

// commit delivers the queued messages, and then stores the position or schedules that.
func (c *connection) commit() error {
	out, store := c.out, c.out.store
	old, now := store.record, out.record
	was, is := old.Stream.IDs, now.Stream.IDs
	moved := old.EventID != now.EventID || old.Cursor != now.Cursor
	if moved && !(c.awaited && c.identifier.Continues(now.EventID)) { // the next run would resume from there, and see no gap
		c.endGap()
	}
	c.updateReplays()
	// Without its first id on record, a successor could give that id to another event.
	if len(store.unsettled)+len(out.refresh) > 0 || (was.Highest == "") != (is.Highest == "") {
		if err := out.deliverAndRecord(now); err != nil || out.listed < batchSize && time.Since(out.startedAt) < store.window.ttl/4 {
			return err
		}
		out.known, out.listed, out.startedAt = nil, 0, time.Now()
		return store.forgetOldItems()
	}
	if err := out.feed.Flush(); err != nil {
		return err
	}
	store.setRecord(now)
	store.unsaved = store.unsaved || was != is || moved
	if store.unsaved && c.saveTimer == nil {
		c.saveTimer = limit.AfterFunc(c.out.store.held, pipeline.AlignWrite(saveInterval), func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.savePosition()
		})
	}
	return nil
}

// savePosition makes a scheduled write now. The caller holds c.mu.
func (c *connection) savePosition() {
	if c.saveTimer != nil {
		c.saveTimer.Stop()
		c.saveTimer, c.timerErr = nil, cmp.Or(c.timerErr, c.out.store.writeSettled(c.out.store.held, nil))
	}
}

// close stops the timers after the response has ended, and stores the position.
func (c *connection) close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.gapTimer != nil {
		c.gapTimer.Stop()
		c.gapTimer = nil
	}
	c.stream.Gap = cmp.Or(c.gap, c.stream.Gap) // a gap that is still open began before the one that has opened now
	c.savePosition()
	return c.timerErr
}
