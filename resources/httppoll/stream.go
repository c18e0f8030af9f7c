package httppoll

import (
	"cmp"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/internal/feed/stream"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
)

// saveInterval limits the writes of a busy stream's position. After a crash, the events since the last write come again.
const saveInterval = time.Second

// streamRecord is the stored state of a stream, beside record.EventID.
type streamRecord struct {
	Request string     `json:"request"` // see hashRequest
	Framing string     `json:"framing"`
	IDs     stream.IDs `json:"ids,omitzero"`
}

// hashRequest identifies the stream that a spec requests. Edits of other fields keep the stream's position.
func (s *spec) hashRequest() string {
	return shortHash(s.writtenURL, s.describeQuery(), s.Method, s.Body.text)
}

// checkStreamFields returns an error if the spec has fields that can't apply to a stream.
func (s *spec) checkStreamFields() error {
	return errors.Join(
		resources.WrongIf(s.Pagination.Type != pagesNone, "pagination", "has no effect on a stream"),
		resources.WrongIf(s.Format == formatCSV, "format", `is "csv", which has no effect on a stream`),
		resources.WrongIf(s.SkipExisting, "skip_existing", "has no effect on a stream"),
		resources.WrongIf(len(s.HashIgnore) > 0 && s.Emit != emitItems, "hash_ignore", `has no effect on a stream unless emit is "items"`),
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
	old := p.record.Stream.Request
	if old != "" && old != p.spec.hashRequest() {
		p.record.Stream, p.record.EventID = streamRecord{}, ""
	}
	s := stream.New(&p.spec.Options, c, p.record.Stream.Framing)
	s.Gap, s.Gauge = p.feed.FindGapBefore(c), &p.feed.Gauge
	if s.Gap == nil && old != "" {
		s.Gap = pipeline.NewRemovalGap()
	}
	s.JSONLines, s.Finite = p.spec.Format == formatLines, true
	return s
}

// request requests the current page of w. If the response is a stream, it delivers the events until the stream ends.
func (r *round) request(w *pager) (*pull.Answer, error) {
	sameRequest := r.record.Subject == r.poller.record.Subject
	r.stream.Finite = r.stream.Finite && sameRequest || r.spec.checkStreamFields() != nil
	c := &connection{round: r, pager: w}
	a, err := r.loop.Ask(r.ctx, pull.Question{
		URL: w.current.url.String(), Body: w.current.body, Prepare: w.prepareRequest,
		Validators: r.record.Validators, Events: c.deliverEvents, LastID: stream.UsableID(r.record.EventID),
	})
	if err == nil && !a.Streamed {
		r.record.Stream, r.stream.Gap = streamRecord{}, nil
		err = r.dropDisowned()
	}
	return a, cmp.Or(c.savePosition(), err)
}

// connection delivers the events of one response.
type connection struct {
	*round
	pager        *pager
	identifier   *stream.Identifier // nil until the stream is open
	excused      *resources.Gap     // the gap that the server should fill; reported if the ids show that it did not
	hasPassed    bool               // an event has had no problem with id or cursor.extract
	unusedFields error              // see checkStreamFields

	mu      sync.Mutex  // excludes the timer's write
	timer   *time.Timer // calls savePosition; nil if the stored position is current
	saveErr error
}

// deliverEvents is the callback pull.Question.Events. The position advances only when the sink has the events.
func (c *connection) deliverEvents(events []pull.Event) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.identifier == nil {
		return c.open()
	}
	c.record.EventID = c.stream.LastID
	for _, e := range events {
		if err := c.queueEvent(e); err != nil {
			if _, ok := errors.AsType[*pull.Trouble](err); !ok {
				return err
			}
			c.record.EventID = stream.UsableID(e.ID)
			return cmp.Or(c.commit(), err)
		}
	}
	return cmp.Or(c.saveErr, c.commit())
}

// open delivers the gap before the connection, unless the request has asked the server to resume. That gap stays open
// until an event shows whether the server has.
func (c *connection) open() error {
	if err := c.dropDisowned(); err != nil {
		return err
	}
	c.record.Stream.Request, c.record.Stream.Framing = c.spec.hashRequest(), c.stream.Framing
	c.record.progress, c.unusedFields = progress{}, c.spec.checkStreamFields()
	c.stream.Warning = c.unusedFields
	var mayResume bool
	c.identifier, mayResume = stream.NewIdentifier(&c.record.Stream.IDs, c.stream.LastID, !c.spec.Cursor.InvalidWhen.Empty())
	if gap := c.stream.Gap; gap != nil {
		gap.To = time.Now()
		switch hasCursor := c.record.Cursor != c.spec.Cursor.Initial; {
		case mayResume:
			c.excused = gap
		case hasCursor:
			c.stream.Gap = nil
		default:
			c.feed.QueueGap(*gap)
			c.stream.Gap = nil
		}
	}
	return c.deliverAndRecord(c.record)
}

// queueEvent queues the messages for an event. It returns a *pull.Trouble if the event ends the stream.
func (c *connection) queueEvent(e pull.Event) error {
	if run := c.kind.Sample; run != nil {
		run.AddData("event", e.ID, e.Data)
	}
	id, jumped := c.identifier.Identify(e)
	if jumped && c.excused != nil {
		c.feed.QueueGap(*c.excused)
		c.excused = nil
	}
	if jumped || id != "" {
		c.stream.Gap = nil
	}
	a := &pull.Answer{URL: c.pager.current.url, Status: http.StatusOK, Body: e.Data}
	if err := c.spec.checkCursor(a, nil); err != nil {
		return err
	}
	p, value, err := c.parseEvent(a, e)
	if refused := c.spec.evaluateError(p); refused != nil {
		return c.spec.wrapTrouble(a, refused)
	}
	switch {
	case err != nil:
		c.feed.Drop(resources.DropExpression, err, c.stream.CaughtUpAt)
	case p.ids != nil:
		if err := c.queueItems(p); err != nil {
			return err
		}
	case c.spec.Emit == emitChanged && !c.spec.Items.Empty():
		for i, id := range c.feed.SeparateIDs(c.evaluateIDs(p), func(i int) string { return pipeline.HashValue(p.Items[i]) }) {
			c.queueMessage(p, p.Items[i], nil, cmp.Or(id, c.generateID()))
		}
	default:
		own, err := pipeline.EvaluateID(c.spec.ID, p.itemEnv(value))
		c.markPartial(err)
		if id = cmp.Or(own, id); id == "" {
			id = c.generateID()
		}
		c.queueMessage(p, value, e.Data, id)
	}
	cursor, err := c.spec.extractCursor(p)
	c.record.Cursor = cmp.Or(cursor, c.record.Cursor)
	c.markPartial(err)
	if c.hasPassed = c.hasPassed || c.partial == nil; c.hasPassed { // it is usual that some events are of another type
		c.partial = nil
	}
	c.stream.Warning, c.partial = cmp.Or(c.partial, c.unusedFields), nil
	return nil
}

// evaluateIDs returns the results of "id" for the items of an event that are not deduplicated. A missing one is empty.
func (c *connection) evaluateIDs(p *page) []string {
	ids := make([]string, len(p.Items))
	for i, item := range p.Items {
		var err error
		ids[i], err = pipeline.EvaluateID(c.spec.ID, p.itemEnv(item))
		c.markPartial(err)
	}
	return ids
}

// parseEvent returns an event as a page, and its parsed data. The page has ids if its items are to be deduplicated.
func (c *connection) parseEvent(a *pull.Answer, e pull.Event) (p *page, value any, err error) {
	s := c.spec
	p = &page{source: a, body: e.Data, Event: e.Name, eventID: e.ID}
	p.Status, p.Page, p.Cursor = a.Status, 1, c.record.Cursor
	p.Time, p.PollTime = c.pager.first.values.Time, c.pager.first.values.PollTime
	switch {
	case !s.needsParsedBody():
		return p, nil, nil
	case s.Format == formatXML:
		value, err = s.parseBody(p)
	default:
		value = resources.ParseData(e.Data)
	}
	p.Data, p.Items = value, []any{value}
	if resources.IsJSON(e.Data) {
		p.original = &resources.Original{Raw: e.Data, Value: value}
	}
	if s.Format == formatLines { // as in a poll, data is the list of lines; an expression for one line works too
		p.Data, p.fallback = p.Items, value
	}
	if err == nil && !s.Items.Empty() {
		p.Items, err = c.listEventItems(p)
	}
	serverIDs := c.stream.Framing == stream.SSE && s.ID.Empty() && s.Items.Empty() && len(s.HashIgnore) == 0
	if err == nil && s.Emit == emitItems && !serverIDs {
		err = s.identifyItems(p)
	}
	return p, value, err
}

// listEventItems returns the items of an event.
func (c *connection) listEventItems(p *page) ([]any, error) {
	if c.spec.Format == formatXML {
		return c.spec.listXML(p)
	}
	return c.feed.ListItems(p.evaluate(c.spec.Items))
}

// commit delivers the queued messages, and then stores the position or schedules that.
func (c *connection) commit() error {
	old := c.poller.record
	was, is := old.Stream.IDs, c.record.Stream.IDs
	// Without its first id on record, a successor could give that id to another event.
	if len(c.unsettled)+len(c.refresh) > 0 || (was.Highest == "") != (is.Highest == "") {
		if err := c.deliverAndRecord(c.record); err != nil || c.listed < batchSize && time.Since(c.startedAt) < c.window.ttl/4 {
			return err
		}
		c.known, c.listed, c.startedAt = nil, 0, time.Now()
		return c.forgetOldItems()
	}
	if err := c.feed.Flush(); err != nil {
		return err
	}
	c.setRecord(c.record)
	c.unsaved = c.unsaved || was != is || old.EventID != c.record.EventID || old.Cursor != c.record.Cursor
	if c.unsaved && c.timer == nil {
		c.timer = time.AfterFunc(pipeline.AlignWrite(saveInterval), func() { _ = c.savePosition() }) // the error stays in saveErr
	}
	return nil
}

// savePosition makes a scheduled write now.
func (c *connection) savePosition() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timer != nil {
		c.timer.Stop()
		c.timer, c.saveErr = nil, c.writeSettled(c.claim.Held, nil)
	}
	return c.saveErr
}
