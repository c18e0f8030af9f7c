// Package notice implements the notify field of all kinds: it publishes an event when a resource starts to fail and
// when it recovers.
//
//	conditions ─▶ Watcher ─┐
//	                       ├─▶ Outbox ─▶ store as pending ─▶ publish ─▶ store as published
//	webhook attempts ──────┘
//
// The last notice is stored under the epoch, at status-notices/<kind>/<id>. The next holder doesn't repeat a
// notice, and publishes a pending one under the same ID. A healthy resource costs one read for each run, and neither a
// write nor an idle goroutine.
package notice

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// Spec is the notify field of a spec.
type Spec struct {
	Topic string `json:"topic"` // empty: no notices
}

// Check validates the field.
func (s *Spec) Check() error { return CheckTopic("notify.topic", s.Topic) }

// CheckTopic validates a field that optionally names a topic.
func CheckTopic(field, topic string) error {
	return specs.InvalidIf(topic != "" && events.CheckTopic(topic) != nil, field, "is not the name of a topic; use only letters, digits and . _ -")
}

// The types of notices. The type of the event is drm.<kind>.<type>.
const (
	Failing    = "failing"
	AuthFailed = "auth_failed"
	Disabled   = "disabled"
	Blocked    = "blocked"  // an event holds up later ones until an operator acts
	InDoubt    = "in_doubt" // events wait for an operator; not published through an Outbox
	Recovered  = "recovered"
	DeadLetter = "dead_letter"
)

// Data is the data of a notice.
type Data struct {
	Resource string    `json:"resource"`
	State    string    `json:"state"`
	Since    time.Time `json:"since"` // when the failure began
	Reason   string    `json:"reason,omitempty"`
	Lost     int       `json:"lost,omitempty"` // in a notice of lost messages: their number so far

	// The topic/id, type and data of a dead letter. A Blocked or InDoubt notice has only the topic/id of its event.
	Event string `json:"event,omitempty"`
	Type  string `json:"type,omitempty"`
	Data  any    `json:"data,omitempty"`
}

// NewEvent returns the event of a notice about the resource key.
func NewEvent(key cluster.Key, topic, typ, id string, d Data) events.Event {
	d.Resource = key.String()
	data, _ := scan.EncodeJSON(d) // d.Data was parsed from JSON or is text
	return events.Event{
		Topic: topic, ID: cloudevent.IDOf(id), Type: "drm." + key.Kind + "." + typ, Source: "drm/" + d.Resource, Time: d.Since,
		ContentType: "application/json", Data: data,
	}
}

// Notifier holds the dependencies that the notices of many resources share.
type Notifier struct {
	Batcher *state.Batcher
	Publish eventlog.PublishFunc
	Log     *slog.Logger

	batcher *limit.Batcher[events.Event, batchResult]
}

// NewNotifier returns a Notifier with the given fields.
func NewNotifier(batcher *state.Batcher, publish eventlog.PublishFunc, log *slog.Logger) *Notifier {
	return &Notifier{batcher, publish, log, limit.NewBatcher[events.Event, batchResult](maxBatch, maxBatchesInFlight)}
}

// PublishEvent publishes e, unless an earlier holder has published an event with its ID.
func (n *Notifier) PublishEvent(ctx context.Context, e events.Event) error {
	if err := n.publishBatched(ctx, e); !errors.Is(err, events.ErrConflict) {
		return err
	}
	return nil
}

const (
	// maxQueued limits the notices of a resource that wait for an unavailable topic. The oldest are dropped.
	maxQueued = 16
	// flushTimeout is how long queued notices may delay a run that ends by itself, after which there may be no other run.
	flushTimeout = time.Minute
)

// record is a notice, queued or stored.
type record struct {
	Type    string `json:"type"`
	Topic   string `json:"topic"`
	Data    Data   `json:"data"`
	Pending bool   `json:"pending,omitempty"` // it may not have been published
}

// isNews reports whether r should be published after last, which may be nil. Within one outage, only an escalation is
// published. A loss of messages, a blocking event and an outage don't hide each other.
func (r *record) isNews(last *record) bool {
	switch {
	case last == nil:
		return true
	case r.Type == Disabled || r.Type == Blocked:
		return last.Type != r.Type || !last.Data.Since.Equal(r.Data.Since) || last.Data.Event != r.Data.Event
	case r.Type == Recovered || last.Type == Recovered || last.Type == Disabled || last.Type == Blocked:
		return r.Type != last.Type
	}
	return r.needsOperator() && !last.needsOperator() || (r.Data.Lost > 0) != (last.Data.Lost > 0)
}

// needsOperator reports whether the failure will not end by itself.
func (r *record) needsOperator() bool {
	return r.Type == AuthFailed || r.Data.State == stateQuarantined
}

// Outbox publishes the notices of one run in order, and drops repetitions. It is safe for concurrent use. A nil Outbox
// does nothing.
type Outbox struct {
	notifier *Notifier
	key      cluster.Key
	topic    string
	ctx      context.Context // ends with the claim, or in Close
	cancel   context.CancelFunc

	mu     sync.Mutex
	queue  []record
	newest *record       // the last that was queued
	done   chan struct{} // closed when the worker returns; nil: there is no worker

	// Owned by the worker.
	runState *state.RunState
	loaded   bool
	stored   *record
	rev      int64 // of stored
}

// Open returns the Outbox of a run, or nil if the spec has no topic. The caller must close it.
func (n *Notifier) Open(c *cluster.Claim, s Spec) *Outbox {
	if s.Topic == "" {
		return nil
	}
	o := &Outbox{notifier: n, key: c.Key, topic: s.Topic, runState: n.Batcher.Open(*c), done: make(chan struct{})}
	o.ctx, o.cancel = context.WithCancel(c.Held)
	go o.drainQueue()
	return o
}

// Add queues a notice, and doesn't block. A Recovered notice without Since is published only after a failure notice,
// whose Since it takes.
func (o *Outbox) Add(typ string, d Data) {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	r := record{Type: typ, Topic: o.topic, Data: d, Pending: true}
	if !r.isNews(o.newest) {
		return
	}
	if len(o.queue) == maxQueued {
		o.queue = o.queue[1:]
	}
	o.queue, o.newest = append(o.queue, r), new(r)
	if o.done == nil {
		o.done = make(chan struct{})
		go o.drainQueue()
	}
}

// Close waits a limited time for queued notices, and stops the worker. ctx is the context of the run.
func (o *Outbox) Close(ctx context.Context) {
	if o == nil {
		return
	}
	defer o.cancel()
	o.mu.Lock()
	done := o.done
	o.mu.Unlock()
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(flushTimeout):
	}
	defer time.AfterFunc(timeouts.NoticeFlush.Duration(), o.cancel).Stop()
	<-done
}

// drainQueue is the worker. It returns when the queue is empty.
func (o *Outbox) drainQueue() {
	if !o.loaded {
		o.retryStep(o.loadRecord)
	}
	for {
		o.retryStep(o.publishPending)
		r, ok := o.dequeue()
		if !ok {
			return
		}
		if o.stored != nil {
			r.Data.Since = cmp.Or(r.Data.Since, o.stored.Data.Since)
		}
		if r.isNews(o.stored) && !r.Data.Since.IsZero() {
			o.retryStep(func() error { return o.storeRecord(&r) })
		}
	}
}

// dequeue returns the oldest notice. If there is none, it records that the worker has ended.
func (o *Outbox) dequeue() (r record, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.queue) == 0 {
		close(o.done)
		o.queue, o.done = nil, nil
		return r, false
	}
	r, o.queue = o.queue[0], o.queue[1:]
	return r, true
}

// retryStep repeats step until it succeeds or the Outbox has ended.
func (o *Outbox) retryStep(step func() error) {
	backoff := pacing.Backoff{Initial: 200 * time.Millisecond, Max: 10 * time.Second}
	for fence.Cause(o.ctx) == nil {
		switch err := step(); {
		case err == nil:
			return
		case errors.Is(err, state.ErrFenced), o.ctx.Err() != nil:
			o.cancel()
		default:
			o.notifier.Log.Warn("notices are delayed", "kind", o.key.Kind, "resource", o.key.ID, "topic", o.topic, "err", err)
			_ = fence.Wait(o.ctx, backoff.Next(0))
		}
	}
}

// loadRecord reads the last notice. It ignores one that is malformed or for another topic.
func (o *Outbox) loadRecord() error {
	found, err := o.runState.LoadNotice(o.ctx)
	if r := new(record); json.Unmarshal(found.Value, r) == nil && r.Topic == o.topic {
		o.stored = r
	}
	o.rev, o.loaded = found.Rev, err == nil
	return err
}

// storeRecord stores r as the resource's last notice, fenced by the claim's epoch.
func (o *Outbox) storeRecord(r *record) error {
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	rev, err := o.runState.SaveNotice(o.ctx, o.rev, value)
	if err == nil {
		o.stored, o.rev = r, rev
	}
	return err
}

// publishPending publishes the stored notice if it is pending.
func (o *Outbox) publishPending() error {
	if o.stored == nil || !o.stored.Pending {
		return nil
	}
	r := *o.stored
	id := fmt.Sprintf("%s_%s_%d", o.key.ID, r.Type, r.Data.Since.UnixMilli())
	if o.key.Kind != "webhook" { // a pending notice may have been published under this ID already
		id = o.key.Kind + "_" + id + "_" + r.Data.State
	}
	if r.Data.Lost > 0 {
		id += "_lost"
	}
	if r.Type == Blocked { // a crash leaves several events in doubt at the same time
		id += "_" + r.Data.Event
	}
	if err := o.notifier.PublishEvent(o.ctx, NewEvent(o.key, r.Topic, r.Type, id, r.Data)); err != nil {
		return err
	}
	r.Pending = false
	return o.storeRecord(&r)
}
