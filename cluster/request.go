package cluster

import (
	"context"
	"errors"
	"slices"
	"time"
)

const (
	// maxRequests is how many Commits a node has under way. More would only queue up in the store.
	maxRequests = 8
	// allBidding is how many Commits with bids all nodes together have under way, about. With more, claims outrun the
	// watch, which tells every node of each; then nodes can't prove their views fresh, and lose their terms.
	allBidding = 24
	// behindPause is how long a node whose view is a quarter of a TTL behind waits after each Commit with bids: what it
	// claims only adds to what it has not heard of yet, and at half a TTL its renewals end. With a longer pause others
	// would take it for late.
	behindPause = leastLate / 2
	// slowerBy is how much longer than the quickest an answer may take before a node makes fewer bids at once. A store
	// that has too much to do is late with renewals as well, and then nodes lose their terms.
	slowerBy = leastLate / 4
	// retryPause is how long a hold waits after a request about it went wrong.
	retryPause = 250 * time.Millisecond
)

// maxBidding returns how many Commits with bids this node may have under way: one when its term begins, and one more
// for each that was answered in time.
func (l *Loop) maxBidding() int {
	return min(1+l.out.extra, max(2, allBidding/max(1, len(l.view.members))))
}

// updatePace takes in how long the store took for a Commit.
func (l *Loop) updatePace(took time.Duration) {
	o := &l.out
	if o.quickest == 0 || took < o.quickest {
		o.quickest = took
	}
	if took > o.quickest+slowerBy {
		o.extra /= 2
		return
	}
	o.extra = min(o.extra+1, maxRequests-1)
}

// request is one guarded write that waits for its turn, or is under way.
type request struct {
	op   Op
	on   *lease // own lease that the op puts on, nil for none: it counts as reserved until answered
	then func(Result, Answer, error)
}

// outbox groups requests: a Commit is refused whole when a lease in it is gone, so what is on different leases
// goes in different Commits.
type outbox struct {
	queues   map[LeaseID][]request
	order    []LeaseID     // first come, first served; no id twice
	underWay int           // Commits under way
	bidding  int           // those of them with bids
	extra    int           // with bids, that the store has time for beside one
	quickest time.Duration // answer of the term; 0: none yet
	answered Instant       // when the last answer came
	queued   int
}

// post queues a guarded write. then is called by the loop with what became of it: err says that the whole Commit
// went wrong, ErrLeaseNotFound and ErrRefused that nothing was written, anything else that the outcome is unknown.
func (l *Loop) post(r request) {
	if r.on != nil {
		r.on.reserved++
	}
	o := &l.out
	if len(o.queues[r.op.Lease]) == 0 {
		o.order = append(o.order, r.op.Lease)
	}
	o.queues[r.op.Lease] = append(o.queues[r.op.Lease], r)
	o.queued++
}

// flush sends what is queued, as far as requests are free.
func (l *Loop) flush() {
	o := &l.out
	for o.underWay < maxRequests && len(o.order) > 0 {
		id := o.order[0]
		o.order = o.order[1:]
		queue := o.queues[id]
		n := min(len(queue), MaxCommit)
		if rest := queue[n:]; len(rest) > 0 {
			o.queues[id] = rest
			o.order = append(o.order, id)
		} else {
			delete(o.queues, id)
		}
		o.queued -= n
		l.commit(queue[:n:n])
	}
}

func (l *Loop) commit(batch []request) {
	ops := make([]Op, len(batch))
	for i, r := range batch {
		ops[i] = r.op
	}
	l.out.underWay++
	l.out.bidding += bidsIn(batch)
	sent := l.cfg.Clock()
	ctx, cancel := context.WithTimeout(l.term.ctx, l.term.timing.ttl/2)
	l.work.Go(func() {
		answer, err := l.cfg.Store.Commit(ctx, ops)
		cancel()
		took := l.cfg.Clock().Sub(sent)
		l.results <- func() {
			l.updatePace(took)
			l.answered(batch, answer, err)
		}
	})
}

// bidsIn returns 1 for a batch that has bids in it, else 0.
func bidsIn(batch []request) int {
	if slices.ContainsFunc(batch, func(r request) bool { return r.on != nil }) {
		return 1
	}
	return 0
}

// answered folds an answer like a step of the watch (per key the highest revision wins), then tells the askers.
func (l *Loop) answered(batch []request, answer Answer, err error) {
	now := l.cfg.Clock()
	l.out.answered = now
	l.out.underWay--
	l.out.bidding -= bidsIn(batch)
	if err == nil {
		records := make([]Record, 0, len(batch))
		for i, r := range batch {
			records = appendRecords(records, r.op, answer, answer.Results[i])
			if answer.Results[i].Done && r.op.Path != "" {
				l.lastWrite = now
			}
		}
		l.view.foldAnswer(records, now, l.onRecord)
		l.tellNews(l.view)
	}
	if errors.Is(err, ErrRestored) {
		l.endTerm(endRestored, err)
	}
	for i, r := range batch {
		if r.on != nil {
			r.on.reserved--
			r.on.emptySince = now
		}
		var result Result
		if err == nil {
			result = answer.Results[i]
		}
		r.then(result, answer, err)
	}
}

// appendRecords appends what an answered op shows of the control range.
func appendRecords(records []Record, op Op, answer Answer, result Result) []Record {
	if result.Done && op.Path >= ControlFirst && op.Path < ControlEnd {
		records = append(records, Record{
			Path: op.Path, Value: op.Value, Lease: op.Lease, Rev: answer.Rev, Deleted: op.Delete,
		})
	}
	for _, r := range result.Read {
		if r.Path >= ControlFirst && r.Path < ControlEnd {
			records = append(records, r)
		}
	}
	return records
}
