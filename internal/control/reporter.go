package control

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/doubt"
)

// ReportRoot is the prefix of the states that handlers have reported, one key for each resource.
const ReportRoot = "status-reports/"

// report is the value of a key below ReportRoot. It counts only while the claim is at Epoch.
type report struct {
	Epoch int64  `json:"epoch"`
	State string `json:"state"`
	// Waiting is true until the run's process has started, or while a built-in kind waits for its turn. It
	// distinguishes that from a handler's own words "starting" and "waiting".
	Waiting bool `json:"waiting,omitempty"`
}

// IsWaitingReport reports whether the value of a key below ReportRoot says that the run waits for its turn.
func IsWaitingReport(value []byte) bool {
	var r report
	return json.Unmarshal(value, &r) == nil && r.Waiting
}

const (
	// A node writes at most reportCommits requests in each reportInterval, however often its handlers report. Only
	// the start and end of a process's wait are written sooner, which happens once for each claim.
	reportInterval = time.Second
	reportCommits  = 4
	reportTimeout  = 5 * time.Second
	// slowReport is the duration of a request from which the store counts as slow.
	slowReport = 250 * time.Millisecond
	// maxReportBytes is how much of a state is stored.
	maxReportBytes = 200
)

// Reporter stores the states that the handlers of one node report, so that other processes can show them.
type Reporter struct {
	isSlow atomic.Bool // see IsStoreSlow
	store  Store
	wake   chan struct{}
	hurry  chan struct{} // ends the pause between two rounds of writes

	mu      sync.Mutex
	entries map[cluster.Key]*reportEntry
}

type reportEntry struct {
	wanted, stored report // an empty State stands for no key
	epoch          int64  // of the last report that was sent
	rev            int64  // of the stored key
	doubt          doubt.Key
}

// NewReporter returns a Reporter. It writes only while Run is running.
func NewReporter(store Store) *Reporter {
	return &Reporter{store: store, wake: make(chan struct{}, 1), hurry: make(chan struct{}, 1), entries: map[cluster.Key]*reportEntry{}}
}

// Set records the state of the run with the given epoch; an empty state deletes it. Set doesn't block.
func (r *Reporter) Set(key cluster.Key, epoch int64, state string) {
	r.setReport(key, report{Epoch: epoch, State: strings.ToValidUTF8(state[:min(len(state), maxReportBytes)], "")})
}

// SetWaiting records that the run with the given epoch waits to start its process, until the next call of Set. The
// resource's phase is Pending meanwhile. SetWaiting doesn't block.
func (r *Reporter) SetWaiting(key cluster.Key, epoch int64) {
	r.setReport(key, report{Epoch: epoch, State: StateStarting, Waiting: true})
}

// SetQueued is like SetWaiting, for a run of a built-in kind that waits for its turn to start or connect. There may be
// thousands, so they are not written any sooner than other reports.
func (r *Reporter) SetQueued(key cluster.Key, epoch int64) {
	r.setReport(key, report{Epoch: epoch, State: StateWaiting, Waiting: true})
}

// IsStoreSlow reports whether the last request was slow.
func (r *Reporter) IsStoreSlow() bool { return r.isSlow.Load() }

// awaitsProcess reports whether SetWaiting has made r.
func (r report) awaitsProcess() bool { return r.Waiting && r.State == StateStarting }

func (r *Reporter) setReport(key cluster.Key, wanted report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.entries[key]
	switch {
	case e == nil && wanted.State == "", e != nil && (e.wanted == wanted || e.wanted.Epoch > wanted.Epoch):
		return
	case e == nil:
		e = &reportEntry{}
		r.entries[key] = e
	}
	if wanted.awaitsProcess() || e.wanted.awaitsProcess() {
		sendWakeup(r.hurry)
	}
	e.wanted = wanted
	sendWakeup(r.wake)
}

func sendWakeup(to chan<- struct{}) {
	select {
	case to <- struct{}{}:
	default:
	}
}

// Run writes reports until ctx ends, then returns nil.
func (r *Reporter) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		select {
		case <-r.wake:
		case <-ctx.Done():
			return nil
		}
		more := true
		for i := 0; more && i < reportCommits; i++ {
			more = r.flush(ctx)
		}
		if more {
			sendWakeup(r.wake)
		}
		select {
		case <-time.After(reportInterval):
		case <-r.hurry:
		case <-ctx.Done():
		}
	}
	return nil
}

// flush sends one request, and reports whether another should follow immediately.
func (r *Reporter) flush(ctx context.Context) (more bool) {
	ops, sent := r.nextOps()
	if len(ops) == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	began := time.Now()
	answer, err := r.store.Commit(ctx, ops)
	r.isSlow.Store(time.Since(began) > slowReport)
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, op := range ops {
		_, key := splitPath(op.Path)
		if e := r.entries[key]; err == nil {
			e.recordResult(sent[i], answer.Results[i], answer.Rev)
		} else if IsUnknownOutcome(err) {
			e.doubt.RecordUnknown()
		}
	}
	if err != nil { // the store counts the failure; the next round tries again
		sendWakeup(r.wake)
	}
	return err == nil
}

// recordResult records the result of the write that stores sent, in a request that was committed at rev.
func (e *reportEntry) recordResult(sent report, result cluster.Result, rev int64) {
	if !result.Done && sent.State == "" {
		var found report
		if key := result.Read[0]; !key.Deleted && json.Unmarshal(key.Value, &found) == nil && found.Epoch <= e.epoch {
			e.stored, e.rev = found, key.Rev // a write whose response was lost, which the next request deletes
			return
		}
	}
	e.stored = sent // also if the guard failed: that run is over
	e.doubt.RecordSuccess()
	if sent.State == "" {
		e.rev = 0
	} else if result.Done {
		e.rev = rev
	}
}

// nextOps returns the writes of one request and the report that each stores, and drops entries that are finished.
func (r *Reporter) nextOps() (ops []cluster.Op, sent []report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, e := range r.entries {
		op, absent := cluster.Op{Path: ReportRoot + key.String()}, e.wanted.State == "" && e.rev == 0
		if !e.doubt.IsSettled() {
			sendWakeup(r.wake) // for the write that it will need
		}
		switch {
		case len(ops) == cluster.MaxCommit:
			return ops, sent
		case absent && e.doubt.IsSettled():
			delete(r.entries, key)
			continue
		case (absent || e.wanted == e.stored) && !e.doubt.NeedsWrite():
			continue
		case e.wanted.State == "": // the next holder's report must survive
			op.If, op.Delete = []cluster.Guard{{Path: op.Path, Rev: e.rev}}, true
		default:
			op.If = []cluster.Guard{{Path: cluster.ClaimPath(key), Rev: e.wanted.Epoch}}
			op.Value, _ = json.Marshal(e.wanted) // a number and a string always encode
			e.epoch = e.wanted.Epoch
		}
		ops, sent = append(ops, op), append(sent, e.wanted)
	}
	return ops, sent
}
