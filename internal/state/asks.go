package state

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

// Ask is an operator request to the holder of a resource, such as to replay events. It is stored below asks/ until the
// holder has executed it.
type Ask struct {
	Name  string
	Value []byte // JSON in a format that the kind defines
	Rev   int64
}

// askRegistry holds the pending operator requests of all resources, and the RunStates to notify of them.
type askRegistry struct {
	mu        sync.Mutex
	pending   map[cluster.Key]map[string]Ask
	runStates map[cluster.Key]*RunState
}

func newAskRegistry() askRegistry {
	return askRegistry{pending: map[cluster.Key]map[string]Ask{}, runStates: map[cluster.Key]*RunState{}}
}

// askRoot is the prefix of the keys of operator requests.
const askRoot = "asks/"

// followAsks watches the operator requests in the store and keeps b.asks up to date, until ctx ends.
func (b *Batcher) followAsks(ctx context.Context) {
	batches := make(chan cluster.Batch)
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() {
		defer close(batches)
		for ctx.Err() == nil {
			err := b.store.FollowRange(ctx, lease.Range{Below: askRoot}, batches)
			if ctx.Err() == nil {
				b.o.Log.Warn("restarting the watch of operator requests", "err", err)
				_ = times.Sleep(ctx, maxRetryDelay)
			}
		}
	})
	var listed map[cluster.Key]map[string]Ask
	var rev int64
	for batch := range batches {
		batch.Records = b.dispatchRestarts(ctx, batch.Records)
		if !batch.Listing {
			b.asks.apply(batch.Records)
			continue
		}
		if batch.Rev != rev {
			listed, rev = map[cluster.Key]map[string]Ask{}, batch.Rev
		}
		for _, r := range batch.Records {
			applyAskRecord(listed, r)
		}
		if batch.Complete {
			b.asks.replace(listed)
			rev = 0
		}
	}
}

// dispatchRestarts passes restart requests to Options.Restart, and returns the other records.
func (b *Batcher) dispatchRestarts(ctx context.Context, records []cluster.Record) (others []cluster.Record) {
	for _, r := range records {
		var ask struct {
			Do string `json:"do"`
		}
		key, _, ok := parseAskPath(r.Path)
		if ok && b.o.Restart != nil && json.Unmarshal(r.Value, &ask) == nil && ask.Do == "restart" {
			b.o.Restart(ctx, key, r.Rev)
		} else {
			others = append(others, r)
		}
	}
	return others
}

// parseAskPath splits a path of the form asks/KIND/ID/NAME.
func parseAskPath(path string) (key cluster.Key, name string, ok bool) {
	kind, rest, _ := strings.Cut(strings.TrimPrefix(path, askRoot), "/")
	id, name, ok := strings.Cut(rest, "/")
	return cluster.Key{Kind: kind, ID: id}, name, ok
}

// applyAskRecord applies a record to pending and returns the key of its resource. ok is true if a request was added or
// changed, so that the resource's RunState must be woken.
func applyAskRecord(pending map[cluster.Key]map[string]Ask, r cluster.Record) (k cluster.Key, ok bool) {
	k, name, ok := parseAskPath(r.Path)
	if !ok {
		return k, false
	}
	if r.Deleted {
		delete(pending[k], name)
		if len(pending[k]) == 0 {
			delete(pending, k)
		}
		return k, false
	}
	if pending[k] == nil {
		pending[k] = map[string]Ask{}
	}
	pending[k][name] = Ask{Name: name, Value: r.Value, Rev: r.Rev}
	return k, true
}

// apply applies watch events, and wakes the RunStates that have new requests.
func (a *askRegistry) apply(records []cluster.Record) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range records {
		if k, ok := applyAskRecord(a.pending, r); ok {
			a.wakeRun(k)
		}
	}
}

// replace replaces all pending requests with those of a listing, and wakes their RunStates.
func (a *askRegistry) replace(listed map[cluster.Key]map[string]Ask) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pending = listed
	for k := range listed {
		a.wakeRun(k)
	}
}

// wakeRun signals the RunState of the resource k, if there is one. The caller must hold a.mu.
func (a *askRegistry) wakeRun(k cluster.Key) {
	if rs := a.runStates[k]; rs != nil {
		select {
		case rs.asked <- struct{}{}:
		default:
		}
	}
}

// WatchAsks subscribes to operator requests. The returned channel receives a value when Pending may have a new one.
func (s *RunState) WatchAsks() <-chan struct{} {
	a := &s.batcher.asks
	a.mu.Lock()
	defer a.mu.Unlock()
	a.runStates[s.key] = s
	if len(a.pending[s.key]) > 0 {
		a.wakeRun(s.key)
	}
	return s.asked
}

// Pending returns the operator requests for this resource, oldest first. A request may still be listed briefly after
// CompleteAsk.
func (s *RunState) Pending() []Ask {
	a := &s.batcher.asks
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pending[s.key]) == 0 { // each poll asks twice
		return nil
	}
	return slices.SortedFunc(maps.Values(a.pending[s.key]), func(x, y Ask) int {
		return cmp.Or(cmp.Compare(x.Rev, y.Rev), cmp.Compare(x.Name, y.Name))
	})
}

// takenName is the name of the key that Take writes. Only its revision matters, and Load omits it.
const takenName = "taken"

// Take announces that the run is about to execute ask. It returns false if ask was withdrawn or the claim is lost.
// Pending may lag behind a withdrawal, so a run must not execute a request of SubmitAsk that it hasn't taken. Take can
// be called again after any error.
func (s *RunState) Take(ctx context.Context, ask Ask) (bool, error) {
	answer, err := s.batcher.store.Commit(ctx, []cluster.Op{{
		If: []cluster.Guard{s.claim, {Path: cluster.AskPath(s.key, ask.Name), Rev: ask.Rev}}, Path: cluster.StatePath(s.key, takenName),
	}})
	if err != nil {
		return false, fmt.Errorf("take a request to %s: %w", s.key, err)
	}
	return answer.Results[0].Done, nil
}

// CompleteAsk is like Write, but also deletes ask in the same transaction, which signals its completion to the
// operator.
func (s *RunState) CompleteAsk(ctx context.Context, ask Ask, changes ...Change) error {
	return s.write(ctx, &ask, changes, false)
}

// Close cancels the subscription that WatchAsks has made.
func (s *RunState) Close() {
	a := &s.batcher.asks
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.runStates[s.key] == s {
		delete(a.runStates, s.key)
	}
}

// The errors of SubmitAsk that callers test for.
var (
	// ErrUnanswered means that no holder took a request in time. It was withdrawn, so it will not be executed.
	ErrUnanswered = errors.New("timed out and was withdrawn")
	// ErrUnconfirmed means that a holder may have taken a request, and has not answered it in time.
	ErrUnconfirmed = errors.New("timed out, but the holder may have begun to carry it out")
	// ErrOutdated means that a guard of a request failed, so the request was not sent.
	ErrOutdated = errors.New("the resource's state has changed meanwhile")
)

// SubmitAsk sends an operator request to the holder of a resource if the guards hold, and returns once the holder has
// executed it. It returns the revision of the request, under which kinds store their results. If ctx ends first,
// SubmitAsk deletes the request and returns ErrUnanswered or ErrUnconfirmed, naming the holder if there is one.
func SubmitAsk(ctx context.Context, store *lease.Store, k cluster.Key, request any, guards ...cluster.Guard) (rev int64, err error) {
	return SubmitAskWithin(ctx, math.MaxInt64, store, k, request, guards...)
}

// SubmitAskWithin is like SubmitAsk, but also gives up after a period of timeout in which the holder has made no
// progress. Progress is to take the request, and from then on to write the resource's state.
func SubmitAskWithin(
	ctx context.Context, timeout time.Duration, store *lease.Store, k cluster.Key, request any, guards ...cluster.Guard,
) (rev int64, err error) {
	value, err := json.Marshal(request)
	if err != nil {
		return 0, fmt.Errorf("encode operator request: %w", err)
	}
	// The write must complete, and be withdrawn if necessary, even after ctx has ended.
	cleanupCtx, cancel := withGracePeriod(ctx, 10*time.Second)
	defer cancel()
	path := cluster.AskPath(k, rand.Text())
	answer, err := store.Commit(cleanupCtx, []cluster.Op{{If: guards, Path: path, Value: value}})
	switch {
	case errors.Is(err, cluster.ErrRefused):
		return 0, fmt.Errorf("request to %s: %w", k, err)
	case err != nil:
		return 0, fmt.Errorf("request to %s: %w; it may still be executed", k, err)
	case !answer.Results[0].Done:
		return 0, fmt.Errorf("request to %s: %w", k, ErrOutdated)
	}
	for seen := answer.Rev; !awaitDeletion(ctx, store, path, timeout); {
		written := readProgress(ctx, store, k, answer.Rev)
		if written <= seen {
			return answer.Rev, withdrawAsk(cleanupCtx, store, k, cluster.Guard{Path: path, Rev: answer.Rev})
		}
		seen = written
	}
	return answer.Rev, nil
}

// readProgress returns the revision of the last write to the state of k, if the holder has taken a request after the
// revision asked. Otherwise, or if the read fails, it returns 0.
func readProgress(ctx context.Context, store *lease.Store, k cluster.Key, asked int64) (written int64) {
	isTaken, takenPath := false, cluster.StatePath(k, takenName)
	err := store.List(ctx, lease.Range{Below: cluster.StatePath(k, ""), KeysOnly: true}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			written, isTaken = max(written, r.Rev), isTaken || r.Path == takenPath && r.Rev > asked
		}
		return nil
	})
	if err != nil || !isTaken {
		return 0
	}
	return written
}

// withGracePeriod returns a context that is cancelled the duration by after ctx.
func withGracePeriod(ctx context.Context, by time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(by, cancel) })
	return longer, func() { stop(); cancel() }
}

// withdrawAsk deletes a pending request and returns ErrUnanswered, or ErrUnconfirmed if the holder has taken any
// request since this one was sent. It returns nil if the holder has executed the request in the meantime.
func withdrawAsk(ctx context.Context, store *lease.Store, k cluster.Key, ask cluster.Guard) error {
	back, err := store.Commit(ctx, []cluster.Op{{
		If: []cluster.Guard{ask}, Path: ask.Path, Delete: true, Read: []string{cluster.ClaimPath(k), cluster.StatePath(k, takenName)},
	}})
	switch {
	case err != nil:
		return fmt.Errorf("withdraw the request to %s: %w; it may still be executed", k, err)
	case !back.Results[0].Done:
		return nil
	}
	claim, taken, outcome := back.Results[0].Read[0], back.Results[0].Read[1], ErrUnanswered
	if !taken.Deleted && taken.Rev > ask.Rev {
		outcome = ErrUnconfirmed
	}
	return fmt.Errorf("request to %s: %w; %s", k, outcome, describeHolder(claim))
}

// awaitDeletion waits until the key at path is absent. It returns false if ctx ends, timeout passes or the watch
// fails first.
func awaitDeletion(ctx context.Context, store *lease.Store, path string, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	batches := make(chan cluster.Batch)
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	following.Go(func() {
		defer close(batches)
		_ = store.FollowRange(ctx, lease.Range{Below: path}, batches) // closing batches signals the end
	})
	exists := false
	for b := range batches {
		for _, r := range b.Records {
			exists = !r.Deleted
		}
		if !exists && (!b.Listing || b.Complete) {
			return true
		}
	}
	return false
}

// describeHolder names the node that holds claim, for an error message.
func describeHolder(claim cluster.Record) string {
	var v cluster.ClaimValue
	if claim.Deleted || json.Unmarshal(claim.Value, &v) != nil {
		return "no node holds it"
	}
	return fmt.Sprintf("node %s holds it; see its log", v.Node)
}

// outbox queues the operator requests and token records that runs leave for the next holders, until etcd has stored
// them.
type outbox struct {
	mu   sync.Mutex
	ops  []cluster.Op
	wake chan struct{} // signals that ops is not empty; capacity 1
}

// AskNextHolder queues a request (an Ask) for the resource's next holder. The request needs no claim, so a run that has
// lost its claim can still pass on what it knows. The Batcher retries until etcd stores the request or Run ends; it may
// arrive twice. AskNextHolder doesn't block. Call it at most once for each RunState.
func (s *RunState) AskNextHolder(value []byte) {
	s.batcher.outbox.add(cluster.Op{Path: cluster.AskPath(s.key, fmt.Sprintf("epoch-%d", s.claim.Rev)), Value: value})
}

// add queues op and wakes sendOutbox.
func (o *outbox) add(op cluster.Op) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ops = append(o.ops, op)
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// findLast returns the newest queued op for a path.
func (o *outbox) findLast(path string) (cluster.Op, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, op := range slices.Backward(o.ops) {
		if op.Path == path {
			return op, true
		}
	}
	return cluster.Op{}, false
}

// peek returns the oldest ops that fit into one request, in which etcd allows each key once.
func (o *outbox) peek() []cluster.Op {
	o.mu.Lock()
	defer o.mu.Unlock()
	size := 0
	for i, op := range o.ops {
		duplicate := slices.ContainsFunc(o.ops[:i], func(before cluster.Op) bool { return before.Path == op.Path })
		if size += len(op.Value); duplicate || i == cluster.MaxCommit || i > 0 && size > maxBytes {
			return o.ops[:i:i]
		}
	}
	return o.ops[:len(o.ops):len(o.ops)]
}

// postponePath moves the ops for a path to the end of the queue, and keeps their order.
func (o *outbox) postponePath(path string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var others, postponed []cluster.Op
	for _, op := range o.ops {
		if op.Path == path {
			postponed = append(postponed, op)
		} else {
			others = append(others, op)
		}
	}
	o.ops = slices.Concat(others, postponed)
}

// sendOutbox commits the queued ops until ctx ends. etcd refuses a request as a whole, so after a refusal the ops take
// turns, one in each request, until the queue is empty.
func (b *Batcher) sendOutbox(ctx context.Context) {
	o := &b.outbox
	singly := false
	for ctx.Err() == nil {
		ops := o.peek()
		if len(ops) == 0 {
			singly = false
			select {
			case <-o.wake:
			case <-ctx.Done():
			}
			continue
		}
		if singly {
			ops = ops[:1]
		}
		if _, err := b.store.Commit(ctx, ops); err != nil {
			if errors.Is(err, cluster.ErrRefused) && !errors.Is(err, lease.ErrAlarm) { // an alarm concerns all ops
				singly = true
				o.postponePath(ops[0].Path)
			}
			_ = times.Sleep(ctx, maxRetryDelay/4) // the node already logs that etcd is down
			continue
		}
		o.mu.Lock()
		o.ops = append([]cluster.Op(nil), o.ops[len(ops):]...)
		o.mu.Unlock()
	}
}
