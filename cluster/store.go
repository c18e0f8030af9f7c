package cluster

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Store is what the protocol needs of a linearizable key-value store with leases. Paths are relative to the
// cluster's prefix. All methods may be called concurrently and block until they have an answer or ctx ends.
// Two implementations exist, lease.Store on etcd and clustertest.Memory; both pass clustertest.TestStore.
type Store interface {
	// Follow lists the control range and then delivers every later change, in revision order, until ctx ends
	// or it can't go on (ErrRestored, lasting lack of permission). It survives lost connections, compaction and expired
	// tokens by itself: after a compaction, and now and then in the background, it lists again. It sends a
	// Batch with a newer Fresh at least every second while the store answers.
	Follow(ctx context.Context, out chan<- Batch) error

	// Grant creates a lease under the id given, and returns the TTL granted, which may be longer than ttl (whole
	// seconds). Granting again what this call's own retry already granted is no error. A caller whose Grant went wrong
	// takes a new id: the lease may exist.
	Grant(ctx context.Context, id LeaseID, ttl time.Duration) (time.Duration, error)

	// Renew renews leases once and calls ack, one call at a time, as answers come; it returns when all have
	// been answered or ctx ends. A lease that no longer exists is acked with TTL 0.
	Renew(ctx context.Context, ids []LeaseID, ack func(Ack)) error

	// Revoke ends a lease and deletes its keys. A lease that is gone already is no error.
	Revoke(ctx context.Context, id LeaseID) error

	// Silence tells for how long leases have not been renewed, as the store's present leader knows it.
	Silence(ctx context.Context, ids []LeaseID) (Silence, error)

	// Commit sends up to MaxCommit ops as one request in which each succeeds or fails alone; all guards are evaluated
	// before any write. Ops that all only read may take several requests, as of one revision. ErrLeaseNotFound and
	// ErrRefused say that nothing was written; after any other error the outcome is unknown, and may be decided later.
	// All ops must be on one lease.
	Commit(ctx context.Context, ops []Op) (Answer, error)
}

// MaxCommit is how many ops one Commit may carry. etcd takes 128 operations in a request and what a nested
// transaction may hold is 128 less the size of the outer one.
const MaxCommit = 120

// MaxParts is how many guards an Op may have, and how many reads and writes together: what MaxCommit leaves of etcd's
// 128.
const MaxParts = 128 - MaxCommit

// Errors that a caller branches on.
var (
	// ErrLeaseNotFound: a lease named in the request doesn't exist, so nothing of it was written.
	ErrLeaseNotFound = errors.New("lease not found")
	// ErrRefused: the store took nothing of the request and says why (no space, no permission).
	ErrRefused = errors.New("refused by the store")
	// ErrRestored: the store is not the one it was: another cluster id, or a revision below one already
	// seen. Every lease and view taken from it is void. If Follow is used, Commit answers so until Follow is
	// called again.
	ErrRestored = errors.New("the store was restored or replaced")
)

// Ack is the answer to one renewal. SentAt was taken before the request that it answers was sent; a TTL of 0 or
// less says that the lease is gone.
type Ack struct {
	Lease  LeaseID
	SentAt Instant
	TTL    time.Duration
	// Elected is when the caller's Store last noticed a change of leader, or 0 if it has noticed none. A deposed leader
	// may know, and revoke, any lease that was requested before then.
	Elected Instant
}

// Silence is what the store has not heard.
type Silence struct {
	// Leases has, for each lease in the order asked for, how long ago it was renewed or granted, at least; less than 0
	// where that can't be told.
	Leases []time.Duration
	// Led is for how long there has been no other leader, as far as the caller's store has seen.
	Led time.Duration
}

// Record is one key as of its last change.
type Record struct {
	Path    string
	Value   []byte
	Lease   LeaseID
	Rev     int64 // mod revision; of a deletion, its revision
	Created int64 // revision at which the key was created: Rev, unless it was there before; 0 of a deletion
	Deleted bool
}

// Batch is a step of what Follow tells.
type Batch struct {
	// Records are in revision order, and all changes of one revision are in one batch.
	Records []Record
	// Rev: everything up to this revision has been delivered with this batch. For a page of a listing, the
	// revision at which the range was listed.
	Rev int64
	// Listing marks a page of a listing, whose records are in no order; Complete marks its last page: what the
	// listing did not name and is not newer than Rev has been deleted. A page of another Rev before that begins a new
	// listing: the one before was cut off. Newer changes may come between the pages.
	Listing, Complete bool
	// Fresh, when not 0: this batch and those before it hold everything committed before this instant.
	Fresh Instant
	// Leader, when not 0, identifies the store's leader as of Fresh. It changes with each election, after which every
	// lease has its whole TTL again.
	Leader uint64
}

// Op is one guarded write, with what to read beside it.
type Op struct {
	If    []Guard // all must hold for Then to be done
	Path  string  // what is written; "" writes nothing
	Value []byte
	// Delete deletes Path instead of putting Value.
	Delete bool
	Lease  LeaseID  // of the put; 0 for none
	Read   []string // read as of the same revision, when the guards hold; not to name Path
}

// Guard holds while the mod revision of the path is Rev; 0 stands for an absent key.
type Guard struct {
	Path string
	Rev  int64
}

// Answer is what a Commit did. Results are in the order of the ops.
type Answer struct {
	Rev     int64 // the store's revision after the request: that of every write in it
	Results []Result
}

// Result is what became of one Op.
type Result struct {
	Done bool // the guards held and the write was made
	// Read has a record for each path read, Deleted when it is absent (its Rev is then that of the
	// answer). When the guards did not hold it has the records of the guarded paths instead.
	Read []Record
}

// The loop never waits for the store: it posts requests, which go out together, and their answers come back to it.

const (
	// maxRequests is how many Commits a node has under way. More would only queue up in the store.
	maxRequests = 8
	// clusterBidCommits is how many Commits with bids all nodes together have under way, about. With more, claims outrun the
	// watch, which tells every node of each; then nodes can't prove their views fresh, and lose their terms.
	clusterBidCommits = 24
	// laggingBidDelay is how long a node whose view is a quarter of a TTL behind waits after each Commit with bids: what it
	// claims only adds to what it has not heard of yet, and at half a TTL its renewals end. With a longer pause others
	// would take it for late.
	laggingBidDelay = minLateAfter / 2
	// maxExtraLatency is how much longer than the quickest an answer may take before a node makes fewer bids at once. A store
	// that has too much to do is late with renewals as well, and then nodes lose their terms.
	maxExtraLatency = minLateAfter / 4
	// retryInterval is how long a hold waits after a request about it went wrong.
	retryInterval = 250 * time.Millisecond
)

// maxBidCommits returns how many Commits with bids this node may have under way: one when its term begins, and one more
// for each that was answered in time.
func (l *Loop) maxBidCommits() int {
	return min(1+l.out.extraBidCommits, max(2, clusterBidCommits/max(1, len(l.view.members))))
}

// updateBidLimit takes in how long the store took for a Commit.
func (l *Loop) updateBidLimit(took time.Duration) {
	o := &l.out
	if o.minLatency == 0 || took < o.minLatency {
		o.minLatency = took
	}
	if took > o.minLatency+maxExtraLatency {
		o.extraBidCommits /= 2
		return
	}
	o.extraBidCommits = min(o.extraBidCommits+1, maxRequests-1)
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
	queues          map[LeaseID][]request
	order           []LeaseID     // first come, first served; no id twice
	inFlight        int           // Commits under way
	bidCommits      int           // those of them with bids
	extraBidCommits int           // with bids, that the store has time for beside one
	minLatency      time.Duration // answer of the term; 0: none yet
	respondedAt     Instant       // when the last answer came
	queued          int
}

// enqueue queues a guarded write. then is called by the loop with what became of it: err says that the whole Commit
// went wrong, ErrLeaseNotFound and ErrRefused that nothing was written, anything else that the outcome is unknown.
func (l *Loop) enqueue(r request) {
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
	for o.inFlight < maxRequests && len(o.order) > 0 {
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
	l.out.inFlight++
	l.out.bidCommits += bidCommitCount(batch)
	sent := l.cfg.Clock()
	ctx, cancel := context.WithTimeout(l.term.ctx, l.term.timing.ttl/2)
	l.work.Go(func() {
		answer, err := l.cfg.Store.Commit(ctx, ops)
		cancel()
		took := l.cfg.Clock().Sub(sent)
		l.results <- func() {
			l.updateBidLimit(took)
			l.onCommitResponse(batch, answer, err)
		}
	})
}

// bidCommitCount returns 1 for a batch that has bids in it, else 0.
func bidCommitCount(batch []request) int {
	if slices.ContainsFunc(batch, func(r request) bool { return r.on != nil }) {
		return 1
	}
	return 0
}

// onCommitResponse folds an answer like a step of the watch (per key the highest revision wins), then tells the askers.
func (l *Loop) onCommitResponse(batch []request, answer Answer, err error) {
	now := l.cfg.Clock()
	l.out.respondedAt = now
	l.out.inFlight--
	l.out.bidCommits -= bidCommitCount(batch)
	if err == nil {
		records := make([]Record, 0, len(batch))
		for i, r := range batch {
			records = appendRecords(records, r.op, answer, answer.Results[i])
			if answer.Results[i].Done && r.op.Path != "" {
				l.lastWriteAt = now
			}
		}
		l.view.foldResponse(records, now, l.onRecord)
		l.emitViewEvents(l.view)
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
