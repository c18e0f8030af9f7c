package webhook

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
)

// Errors that callers of Operator can test for.
var (
	ErrNoEvent = errors.New("no such event")
	// ErrWrong means that the request is invalid.
	ErrWrong = errors.New("invalid request for a webhook")
	// ErrNotRunning means that no run could answer the request. The wrapping error says why.
	ErrNotRunning = errors.New("nothing was requested")
	// ErrRefused means that the state of an event rules out the request. The wrapping error says why.
	ErrRefused = errors.New("the request was refused")
)

// Operator inspects the deliveries of webhooks, and requests that holders replay or drop events. It needs only the
// store, so it works outside a node. It is safe for concurrent use.
type Operator struct {
	// Timeout is how long Execute waits for a holder that makes no progress. It may be changed before the first call.
	Timeout time.Duration

	store *lease.Store
}

// DefaultTimeout is the Timeout of a new Operator.
const DefaultTimeout = 10 * time.Second

// NewOperator returns an Operator that uses store.
func NewOperator(store *lease.Store) *Operator {
	return &Operator{Timeout: DefaultTimeout, store: store}
}

// ReadDeliveries returns the state of a webhook's deliveries. The error is cluster.ErrNoResource if the webhook has
// neither a spec nor a ledger.
func (o *Operator) ReadDeliveries(ctx context.Context, id string) (Deliveries, error) {
	l, d, err := o.loadDeliveries(ctx, id)
	if d.Skipped = l.history.listSkips(id); err != nil || len(d.Topics) == 0 {
		return d, err
	}
	d.Backlog = new(int)
	next := eventlog.NewWindow(2*maxLazySkips, func(a, b eventlog.Listed) int { return a.At.Compare(b.At) })
	err = eventlog.List(ctx, o.store, d.Topics, func(e eventlog.Listed) error {
		if e.At.Compare(d.position) > 0 {
			*d.Backlog++
			next.Add(e)
		}
		if i := l.history.findSkip(e.At); i >= 0 && l.notes[e.Ref()].State == "" {
			d.Skipped[i].Events++
		}
		return nil
	})
	d.Skipped = slices.DeleteFunc(d.Skipped, func(r SkippedRange) bool { return r.Events == 0 })
	if err != nil {
		return d, err
	}
	unread, _ := next.First()
	n, err := l.countSkipped(ctx, o.store, unread)
	if n > 0 {
		*d.Backlog, d.Cursor = *d.Backlog-n, unread[n-1].At.String()
	}
	return d, err
}

// loadDeliveries is like ReadDeliveries, but without the backlog and the skipped ranges. It also returns the ledger.
func (o *Operator) loadDeliveries(ctx context.Context, id string) (ledger, Deliveries, error) {
	l, err := o.loadLedger(ctx, id)
	d := newDeliveries(l)
	if err == nil {
		err = o.markGone(ctx, l, d.Events)
	}
	return l, d, err
}

// loadLedger reads a webhook's ledger. The error is cluster.ErrNoResource if there is neither a ledger nor a spec.
func (o *Operator) loadLedger(ctx context.Context, id string) (ledger, error) {
	k := cluster.Key{Kind: Kind, ID: id}
	records, err := state.Load(ctx, o.store, k)
	if err != nil {
		return ledger{}, err
	}
	l, err := parseLedger(records)
	if err == nil && len(records) == 0 {
		var spec []cluster.Record
		if spec, err = o.store.Read(ctx, cluster.ResourcePath(k)); err == nil && spec[0].Deleted {
			err = fmt.Errorf("inspect %s: %w", k, cluster.ErrNoResource)
		}
	}
	return l, err
}

// State is the state of an event's delivery.
type State string

// The states of an event that the ledger records individually.
const (
	Sending State = "sending" // an attempt is in flight, or its holder has died and no other has taken over yet
	Waiting State = "waiting" // for a retry, or for an earlier event with the same ordering key
	InDoubt State = "in_doubt"
	Dead    State = "dead"
)

// States returns Sending, Waiting, InDoubt and Dead, in the order in which an event goes through them.
func States() []State { return []State{Sending, Waiting, InDoubt, Dead} }

// dir returns the ledger directory of the entries in state s, or "" if there is none.
func (s State) dir() string {
	return map[State]string{Waiting: waitingDir, InDoubt: doubtDir, Dead: deadDir}[s]
}

// Deliveries is a snapshot of a webhook's ledger, for operators.
type Deliveries struct {
	Topics []string `json:"topics"` // empty if the events are stored outside etcd
	Cursor string   `json:"cursor"` // the position up to which the log has been consumed
	// Backlog is the number of events in Topics after Cursor, before filtering. It is nil without topics.
	Backlog *int `json:"backlog,omitempty"`

	Counts       map[State]int `json:"counts"`
	FailingSince time.Time     `json:"failing_since,omitzero"` // the first failure since the last delivery
	Disabled     *Disabled     `json:"disabled,omitempty"`

	Events   []Delivery `json:"events"`          // sending, waiting, in doubt or dead, in log order
	Attempts []Attempt  `json:"attempts"`        // the most recent, newest first
	Aside    []Aside    `json:"aside,omitempty"` // the most recent, newest last

	Skipped []SkippedRange `json:"skipped,omitempty"` // until they are replayed or have left the log
	Lost    *Losses        `json:"lost,omitempty"`    // nil if the webhook has lost no event

	position, furthest events.Position // they differ during the replay of a range
}

// Delivery describes the delivery of one event.
type Delivery struct {
	Event    string    `json:"event"` // the event's ref
	State    State     `json:"state"`
	Attempts int       `json:"attempts"` // including the one in flight
	Since    time.Time `json:"since,omitzero"`
	Next     time.Time `json:"next,omitzero"`    // the time of the next attempt or probe
	Status   int       `json:"status,omitempty"` // of the last response, or 0 if there was none
	Reason   string    `json:"reason,omitempty"`
	Gone     bool      `json:"gone,omitempty"` // the event has left the log, and can't be replayed
}

// newDeliveries converts a ledger to Deliveries. It does not set Backlog and Skipped.
func newDeliveries(l ledger) Deliveries {
	d := Deliveries{Topics: []string{}, Counts: map[State]int{}, Events: []Delivery{}, Attempts: []Attempt{}}
	sending := map[string]bool{}
	for _, f := range l.orphanedIntents() {
		sending[f.Event] = true
		d.Events = append(d.Events, Delivery{Event: f.Event, State: Sending, Attempts: f.Attempt, Since: f.First})
	}
	for _, s := range []State{Waiting, InDoubt, Dead} {
		for ref, e := range l.entries[s.dir()] {
			if sending[ref] {
				continue // its entry is out of date until the outcome of the attempt is stored
			}
			d.Events = append(d.Events, Delivery{
				Event: ref, State: s, Attempts: e.Attempt, Since: e.Since, Next: e.Next, Status: e.Status, Reason: e.Reason,
			})
		}
	}
	for _, e := range d.Events {
		d.Counts[e.State]++
	}
	for _, a := range l.attempts {
		d.Attempts = append(d.Attempts, a)
	}
	if c := l.cursor; c != nil {
		d.Topics, d.position, d.FailingSince, d.Disabled = append(d.Topics, c.Topics...), c.At, c.FailingSince, c.Disabled
		d.Attempts, d.Aside, d.furthest = append(d.Attempts, c.Taken...), c.Aside, c.furthest()
	}
	if lost := sumLosses(l.trimmed, l.losses); lost.total() > 0 {
		d.Lost = &lost
	}
	d.Cursor = d.position.String()
	slices.SortFunc(d.Events, func(a, b Delivery) int { return cmp.Compare(a.Event, b.Event) })
	slices.SortStableFunc(d.Attempts, func(a, b Attempt) int { return b.Time.Compare(a.Time) })
	return d
}

// Name returns the event's name as shown to users: topic/id.
func (d Delivery) Name() string { return eventName(d.Event) }

// Name returns the event's name as shown to users: topic/id.
func (a Attempt) Name() string { return eventName(a.Event) }

// Name returns the event's name as shown to users: topic/id.
func (a Aside) Name() string { return eventName(a.Event) }

// Narrow filters d in place. It keeps the events that are in one of states (in any, if states is empty) and entered
// that state at since or later, and the attempts made at since or later. If limit is positive, it then keeps only the
// first limit events, and returns how many that removed.
func (d *Deliveries) Narrow(states []State, since time.Time, limit int) (left int) {
	d.Events = slices.DeleteFunc(d.Events, func(e Delivery) bool {
		old := e.State != Sending && e.Since.Before(since) // an attempt in flight is always current
		return old || len(states) > 0 && !slices.Contains(states, e.State)
	})
	d.Attempts = slices.DeleteFunc(d.Attempts, func(a Attempt) bool { return a.Time.Before(since) })
	if limit > 0 && len(d.Events) > limit {
		left = len(d.Events) - limit
		d.Events = d.Events[:limit]
	}
	return left
}

// eventName converts a ref to topic/id. It returns a malformed ref unchanged.
func eventName(ref string) string {
	topic, id, _, err := eventlog.ParseRef(ref)
	if err != nil {
		return ref
	}
	return topic + "/" + id
}

// ParseStates parses a comma-separated list of the states that States returns.
func ParseStates(text string) (states []State, err error) {
	for name := range strings.SplitSeq(text, ",") {
		s := State(strings.ToLower(strings.TrimSpace(name)))
		if s != Sending && s.dir() == "" {
			return nil, fmt.Errorf("%w: there is no state %q; the states are %s, %s, %s and %s", ErrWrong, name, Sending, Waiting, InDoubt, Dead)
		}
		states = append(states, s)
	}
	return states, nil
}

// The states that only Operator.Find reports. The others are those of States.
const (
	Pending   State = "pending" // the webhook has not reached it yet
	Delivered State = "delivered"
	Dropped   State = "dropped" // by an operator, by in_doubt, or as an old dead letter
	Skipped   State = "skipped" // excluded by start, topics, event_types or filter, or in a SkippedRange
	Unknown   State = "unknown" // settled, but older than the recorded history
)

// Fate is the delivery state of one event, as Find returns it.
type Fate struct {
	Delivery
	Attempts int       `json:"attempts,omitempty"` // as in Delivery; not recorded for settled events
	Recent   []Attempt `json:"recent_attempts"`    // this event's share of the webhook's recent attempts, newest first
}

// Find returns the fate of the event whose id, topic/id or ref is name. The event must still be in the log or in the
// ledger. Errors are ErrNoEvent, ErrWrong and those of ReadDeliveries.
func (o *Operator) Find(ctx context.Context, id, name string) (Fate, error) {
	l, d, err := o.loadDeliveries(ctx, id)
	if err != nil {
		return Fate{}, err
	}
	found, err := findByName(name, d.Events, func(e Delivery) string { return e.Event })
	if err == nil && found == nil {
		found, err = o.findSettledFate(ctx, id, l, d.Topics, name)
	}
	if err != nil {
		return Fate{}, err
	}
	return Fate{*found, found.Attempts, slices.DeleteFunc(d.Attempts, func(a Attempt) bool { return a.Event != found.Event })}, nil
}

// findSettledFate returns the fate of an event that is not being sent, waiting, in doubt or dead.
func (o *Operator) findSettledFate(ctx context.Context, id string, l ledger, topics []string, name string) (*Delivery, error) {
	if l.history != nil {
		for _, s := range l.history.Selections {
			topics = append(topics, subtract(s.Topics, topics)...)
		}
	}
	if topic, _, ok := strings.Cut(name, "/"); ok && len(topics) > 0 && events.CheckTopic(topic) == nil {
		topics = []string{topic} // even if the webhook never had it
	}
	logged := newNameSearch([]string{name}, eventlog.Listed.Ref)
	err := eventlog.List(ctx, o.store, topics, func(e eventlog.Listed) error {
		logged.offer(e)
		return nil
	})
	if err != nil {
		return nil, err
	}
	e, err := logged.result(name)
	switch {
	case err != nil:
		return nil, err
	case e != nil:
		if err := l.passIfSkipped(ctx, o.store, *e); err != nil {
			return nil, err
		}
		return l.deriveFate(id, *e, func() (events.Event, error) { return eventlog.Read(ctx, o.store, *e) })
	}
	ref, err := findByName(name, slices.Sorted(maps.Keys(l.notes)), func(ref string) string { return ref })
	switch {
	case err != nil:
		return nil, err
	case ref != nil && l.history != nil:
		return l.notes[*ref].toDelivery(*ref), nil
	case len(topics) == 0:
		return nil, noEventError(name, nil, "the webhook has no record of it; for a source outside etcd, only undelivered events are recorded")
	}
	return nil, noEventError(name, nil, "it is neither in the webhook's records nor in the log of "+strings.Join(topics, ", "))
}

// TestEvent is an event that is sent to one webhook without being published. Empty fields have defaults.
type TestEvent struct {
	Type string          `json:"type,omitempty"` // default: drm.test
	Data json.RawMessage `json:"data,omitempty"` // default: {"test": true}
}

// TestResult is the receiver's response to a test event.
type TestResult struct {
	ID        string `json:"id"` // sent as webhook-id
	Delivered bool   `json:"delivered"`
	Took      string `json:"took"`
	Status    int    `json:"status,omitempty"` // 0 if there was no response
	Error     string `json:"error,omitempty"`
	Response  string `json:"response,omitempty"` // at most log_response_bytes of the body
}

// testAsk is the operator request to send a test event.
type testAsk struct {
	Do Action `json:"do"`
	TestEvent
	ID      string           `json:"id"`
	Timeout cluster.Duration `json:"timeout,omitempty"` // shortens the spec's timeout
}

// Test makes the holder send one test event, with the webhook's credentials, signature, transform and network rules.
// The event bypasses filter, queue, limits and breaker, is sent even by a disabled webhook, and is never retried.
// Errors are those of Execute; a failed request is returned as a result.
func (o *Operator) Test(ctx context.Context, id string, e TestEvent) (TestResult, error) {
	ask := testAsk{Do: actionTest, TestEvent: e, ID: "test_" + strings.ToLower(rand.Text())}
	if _, err := o.loadLedger(ctx, id); err != nil {
		return TestResult{}, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		ask.Timeout = cluster.Duration(max(left-answerMargin, left/2).Round(100 * time.Millisecond))
	}
	k := cluster.Key{Kind: Kind, ID: id}
	if _, err := state.SubmitAsk(ctx, o.store, k, ask); err != nil {
		return TestResult{}, err
	}
	paths := make([]string, maxTestResults)
	for i := range paths {
		paths[i] = cluster.StatePath(k, testsDir+strconv.Itoa(i))
	}
	found, err := o.store.Read(ctx, paths...)
	if err != nil {
		return TestResult{}, fmt.Errorf("read the result of the test: %w", err)
	}
	for _, r := range found {
		var result TestResult
		if json.Unmarshal(r.Value, &result) == nil && result.ID == ask.ID {
			return result, nil
		}
	}
	return TestResult{}, fmt.Errorf("%w: it stored no test result", ErrRefused)
}

// maxListedTopics is the number of topics beyond which markGone lists the whole log instead of each topic.
const maxListedTopics = 32

// markGone sets Gone in the deliveries whose events have left the log. An event that is being sent may be in memory.
func (o *Operator) markGone(ctx context.Context, l ledger, all []Delivery) error {
	missing, topics := map[string]bool{}, []string{}
	for _, d := range all {
		if topic, _, _, err := eventlog.ParseRef(d.Event); err == nil && d.State != Sending && l.cursor != nil && len(l.cursor.Topics) > 0 {
			missing[d.Event], topics = true, append(topics, topic)
		}
	}
	slices.Sort(topics)
	if topics = slices.Compact(topics); len(topics) > maxListedTopics {
		topics = []string{"*"}
	}
	err := eventlog.List(ctx, o.store, topics, func(e eventlog.Listed) error {
		delete(missing, e.Ref())
		return nil
	})
	if err != nil {
		return err
	}
	for i := range all {
		d := &all[i]
		d.Gone = missing[d.Event] || l.notes[d.Event].Gone
		if d.Gone && !strings.HasPrefix(d.Reason, reasonGone) {
			d.Reason = reasonGone + "; " + d.Reason
		}
	}
	return nil
}

// toDelivery returns the fate that n records for the event ref.
func (n note) toDelivery(ref string) *Delivery {
	return &Delivery{Event: ref, State: n.State, Since: n.Since, Reason: n.Reason}
}
