package cluster

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Store is the linearizable key-value store with leases that the protocol needs. Paths are relative to the cluster's
// prefix. All methods may be called concurrently, and block until they have a response or ctx ends. There are two
// implementations, lease.Store for etcd and clustertest.Memory; both pass clustertest.TestStore.
type Store interface {
	// Follow lists the control range and then delivers every later change in revision order, until ctx ends or a
	// permanent error occurs (ErrRestored, or lasting lack of permission). It recovers by itself from lost connections,
	// compaction and expired tokens. It lists again after a compaction, and occasionally in the background. While the
	// store responds, it sends a Batch with a newer Fresh at least every second.
	Follow(ctx context.Context, out chan<- Batch) error

	// Grant creates a lease with the given id and returns the granted TTL, in whole seconds, which may be longer than
	// ttl. It is not an error if an internal retry of this call has already created the lease. After an error the
	// caller must use a new id, because the lease may exist.
	Grant(ctx context.Context, id LeaseID, ttl time.Duration) (time.Duration, error)

	// Renew renews each lease once and calls ack for each response, never concurrently. It returns when all responses
	// have arrived or ctx ends. A lease that no longer exists is acked with TTL 0.
	//
	// An ack may come from a deposed leader, however long ago it was deposed. The exception is a leader whose successor
	// had served this Store a Commit or a Batch.Fresh before the call.
	Renew(ctx context.Context, ids []LeaseID, urgency Urgency, ack func(Ack)) error

	// Revoke deletes a lease and its keys. It is not an error if the lease doesn't exist.
	Revoke(ctx context.Context, id LeaseID) error

	// Silence returns how long each lease has gone without a renewal, according to the store's current leader.
	Silence(ctx context.Context, ids []LeaseID) (Silence, error)

	// Commit sends up to MaxCommit ops as one transaction in which each op succeeds or fails independently. All guards
	// are evaluated before any write, and all ops must use the same lease. If all ops only read, they may be split into
	// several requests at one revision.
	//
	// ErrLeaseNotFound and ErrRefused mean that nothing was written. After any other error the outcome is unknown, and
	// the write may still commit later.
	Commit(ctx context.Context, ops []Op) (Answer, error)
}

// MaxCommit is the maximum number of ops in one Commit. etcd allows 128 operations per request, and a nested
// transaction may have 128 minus the size of the outer one. Deeper nesting could carry more, but 500 ops saved only
// about 5 % of etcd's time, because nearly all of its work is per key.
const MaxCommit = 120

// MaxParts is the maximum number of guards in an Op, and of its reads and writes together: the remainder of etcd's
// limit of 128 after MaxCommit.
const MaxParts = 128 - MaxCommit

// Errors that callers of a Store must distinguish.
var (
	// ErrLeaseNotFound means that a lease named in the request doesn't exist, so nothing was written.
	ErrLeaseNotFound = errors.New("lease not found")
	// ErrRefused means that the store rejected the whole request, for example for lack of space or permission.
	ErrRefused = errors.New("refused by the store")
	// ErrRestored means that the store was replaced or restored: it has another cluster id, or a revision below one
	// already seen. All leases and views from before are invalid. If Follow is in use, Commit returns this error until
	// Follow is called again.
	ErrRestored = errors.New("the store was restored or replaced")
)

// isUnknownOutcome reports whether a Commit that has returned err may have been applied, or may still be.
func isUnknownOutcome(err error) bool {
	return err != nil && !errors.Is(err, ErrRefused) && !errors.Is(err, ErrLeaseNotFound)
}

// Urgency says whether a resource or a lock depends on the leases of a renewal. While one does, package lease replaces
// silent connections to etcd in a hurry, which costs etcd more handshakes.
type Urgency bool

// The values of Urgency.
const (
	HighUrgency Urgency = true
	LowUrgency  Urgency = false
)

// Ack is the response to one renewal. SentAt is a time before the request was sent. A TTL of 0 or less means that the
// lease no longer exists.
type Ack struct {
	Lease  LeaseID
	SentAt Instant
	TTL    time.Duration
	// Elected is when the caller's Store last noticed a change of leader, or 0 if it has noticed none. A deposed leader
	// may know, and revoke, any lease that was requested before then.
	Elected Instant
}

// Silence is the result of Store.Silence.
type Silence struct {
	// Leases has, for each requested lease in order, a lower bound on the time since it was renewed or granted. A
	// negative value means unknown.
	Leases []time.Duration
	// Led is how long the caller's Store has observed the current leader in office.
	Led time.Duration
}

// Record is one key as of its last change.
type Record struct {
	Path    string
	Value   []byte
	Lease   LeaseID
	Rev     int64 // mod revision; for a deletion, the revision of the deletion
	Created int64 // create revision of the key; 0 for a deletion
	Deleted bool
}

// Batch is one delivery of Store.Follow.
type Batch struct {
	// Records are in revision order, and all changes of one revision are in one batch.
	Records []Record
	// Rev is the revision up to which all changes have been delivered, including this batch. For a page of a listing,
	// it is the revision of the listing.
	Rev int64
	// Listing marks a page of a listing, whose records are unordered. Complete marks the last page: a key that the
	// listing lacks and that is not newer than Rev has been deleted. A page with another Rev before the last one starts
	// a new listing, because the previous one was interrupted. Newer changes may arrive between pages.
	Listing, Complete bool
	// Fresh, if not 0, means that this batch and the earlier ones contain everything committed before that instant.
	Fresh Instant
	// Leader, when not 0, identifies the store's leader as of Fresh. It changes with each election, after which every
	// lease has its whole TTL again.
	Leader uint64
}

// Op is one guarded write, with optional reads.
type Op struct {
	If    []Guard // all must hold for the write and the reads to happen
	Path  string  // the key to write; "" writes nothing
	Value []byte
	// Delete deletes Path instead of putting Value.
	Delete bool
	Lease  LeaseID  // of the put; 0 for none
	Read   []string // keys to read at the same revision if the guards hold; must not include Path
}

// Guard is a condition that holds if the mod revision of Path is Rev. Rev 0 requires the key to be absent.
type Guard struct {
	Path string
	Rev  int64
}

// Answer is the response to a Commit. Results are in the order of the ops.
type Answer struct {
	Rev     int64 // the store's revision after the request, which is that of every write in it
	Results []Result
}

// Result is the outcome of one Op.
type Result struct {
	Done bool // the guards held and the write was made
	// Read has a record for each path read. For an absent key, Deleted is set and Rev is Answer.Rev. If the guards
	// failed, Read has the records of the guarded paths instead.
	Read []Record
}

// The loop never waits for the store. It queues requests, sends them in batches, and handles the responses as results.

const (
	// maxRequests limits a node's Commits in flight. More would only queue up in the store.
	maxRequests = 8
	// clusterBidCommits is the approximate limit on Commits with bids in flight across the cluster. With more, claims
	// outrun the watch, which delivers each to every node. Nodes then can't prove their views fresh, and lose their
	// terms.
	clusterBidCommits = 24
	// laggingBidDelay is how long a node waits after each Commit with bids while its view lags by a quarter of a TTL.
	// Its claims add to the watch's backlog, and at half a TTL it stops renewing. With a longer delay, other nodes
	// would consider it late.
	laggingBidDelay = minLateAfter / 2
	// maxExtraLatency is how much slower than the fastest response a response may be before the node reduces its
	// concurrent bids. An overloaded store also delays renewals, which makes nodes lose their terms.
	maxExtraLatency = minLateAfter / 4
	// retryInterval is the delay before a failed request is retried.
	retryInterval = 250 * time.Millisecond
)

// maxBidCommits returns how many Commits with bids this node may have in flight. It starts at one in each term, and is
// limited by the node's share of clusterBidCommits.
func (l *Loop) maxBidCommits() int {
	return min(1+l.out.extraBidCommits, max(2, clusterBidCommits/max(1, len(l.view.members))))
}

// updateBidLimit adapts the bid concurrency to the latency of a Commit: it adds one after a fast response and halves it
// after a slow one.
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

// request is an Op that is queued or in flight, with its callback.
type request struct {
	op   Op
	on   *lease // this node's lease that the op puts a claim on, or nil; a place on it is reserved until the response
	then func(Result, Answer, error)
}

// outbox batches requests by lease. A Commit fails as a whole if its lease is gone, so requests on different leases go
// into different Commits.
type outbox struct {
	queues          map[LeaseID][]request
	order           []LeaseID     // the keys of queues in FIFO order, without duplicates
	inFlight        int           // Commits in flight
	bidCommits      int           // those among them that contain bids
	extraBidCommits int           // Commits with bids allowed in addition to the first
	minLatency      time.Duration // of the term's responses; 0: none yet
	respondedAt     Instant       // when the last response arrived
	queued          int
}

// enqueue queues r for the next flush. The loop later calls r.then with the result. An error applies to the whole
// Commit: ErrLeaseNotFound and ErrRefused mean that nothing was written, and any other that the outcome is unknown.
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

// flush sends queued requests, round-robin by lease, until maxRequests Commits are in flight.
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

// commit sends one batch in a goroutine, and passes the response back to the loop.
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

// bidCommitCount returns 1 if the batch contains a bid or a claim rewrite, and 0 otherwise.
func bidCommitCount(batch []request) int {
	if slices.ContainsFunc(batch, func(r request) bool { return r.on != nil }) {
		return 1
	}
	return 0
}

// onCommitResponse folds the records in a Commit's response into the view, and then calls the callbacks of its
// requests.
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

// appendRecords appends the control-range records that an op has written or read.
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
