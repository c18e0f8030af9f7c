package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/doubt"
	"github.com/drm-cluster/drm/internal/base/stall"
)

// A trial moves a resource that keeps failing on this node, to see whether it works on another. If this node is at
// fault, the trial fixes the resource, and this node learns so by reading the resource's status later. Trials are
// rate-limited, because a fault of the remote service looks the same and no move can fix it.
const (
	// attemptsBeforeTrial is how many consecutive attempts must fail on a node before another node is tried.
	attemptsBeforeTrial = 5
	// maxTrialNodes is the maximum number of nodes on which a resource is tried. If it fails on all of them, the
	// resource or the remote service is at fault.
	maxTrialNodes = 3
	// maxOpenTrials limits a node's trials that have no result yet.
	maxOpenTrials = 8
	// minTrialInterval and maxTrialInterval bound the time between the starts of two trials. It is longer after a
	// failed trial.
	minTrialInterval = time.Second
	maxTrialInterval = time.Minute
	// A trial's result is first read after minTrialDuration. The trial is abandoned after maxTrialDuration.
	minTrialDuration = 15 * time.Second
	maxTrialDuration = 2 * time.Minute
	// trialResultTTL is how long the result of a trial counts towards the node's health.
	trialResultTTL = 5 * time.Minute
)

// The outcomes of trials.
const (
	TrialWell   = "well"   // the resource runs on the other node
	TrialFailed = "failed" // it fails there too
)

// trial is a resource that was handed to another node because it kept failing here.
type trial struct {
	key       Key
	node      string
	attempts  int // failed attempts before the hand-off
	startedAt Instant
	reading   bool
}

// trialResult is the outcome of a finished trial.
type trialResult struct {
	at        Instant
	succeeded bool
}

// trialState holds the trials of one term.
type trialState struct {
	open     []*trial
	results  []trialResult
	interval time.Duration
	nextAt   Instant // no trial starts before this time
}

// begin records that h was handed off to the given node as a trial.
func (t *trialState) begin(h *hold, to *peer, now Instant) {
	if h.stored.status != nil && len(t.open) < maxOpenTrials {
		t.open = append(t.open, &trial{key: h.key, node: to.id, attempts: h.stored.status.Attempts, startedAt: now})
	}
}

// countResults drops expired results and returns how many of the remaining trials succeeded and failed.
func (t *trialState) countResults(now Instant) (succeeded, failed int) {
	t.results = slices.DeleteFunc(t.results, func(v trialResult) bool { return now.Sub(v.at) >= trialResultTTL })
	for _, v := range t.results {
		if v.succeeded {
			succeeded++
		}
	}
	return succeeded, len(t.results) - succeeded
}

// maybeStartTrial queues a move for a hold that keeps failing here, if some node has not tried it and doesn't have the
// same failure. The status record must first list this node in Tried, for the next holder. A resource that can never
// run here (IsNotHere) is exempt from the limits on trials and moves immediately.
func (l *Loop) maybeStartTrial(h *hold, now Instant) {
	t, n := &l.trials, h.stored.status
	if n == nil || !slices.Contains(n.Tried, l.cfg.Self.ID) {
		return
	}
	notHere := h.cannotRunHere()
	switch {
	case !notHere && (len(n.Tried) >= maxTrialNodes || len(t.open) >= maxOpenTrials || now < t.nextAt || h.findStall().Pinned):
		return
	case h.stored.writing || h.requestPending || h.move != nil || h.run != nil && h.run.stopCause != nil:
		return
	case l.leaving || !l.planned || l.isEvacuating() || l.view.whyNoMoves(now) != "":
		return
	}
	attempts, failing := h.failedAttempts()
	moved, recently := l.view.balance.movedAt[h.slot]
	if !failing || attempts < attemptsBeforeTrial || !notHere && recently && now.Sub(moved) < moveCooldown {
		return
	}
	to := l.view.trialTarget(h.slot, n.Tried)
	if to != nil && !notHere {
		sharing, known := l.sharingNodes(h, now)
		if !known {
			return
		}
		to = l.view.trialTarget(h.slot, append(sharing, n.Tried...))
	}
	if to == nil || l.judgeMove(h) == stall.Stay {
		return
	}
	if !notHere {
		t.interval = max(t.interval, minTrialInterval)
		t.nextAt = now.Add(t.interval)
		if l.health.stage > 0 && !l.cfg.Self.NoBalance && !h.findStall().Unanswered.HasBegun() {
			// The node is known to be ailing, and needs the failing resources that rebalancing leaves to detect its
			// recovery. Deliveries can't wait for that, because their buffers grow.
			t.nextAt = now.Add(maxTrialInterval)
		}
	}
	l.queueMove(move{hold: h, to: to, cause: CauseTrial, decidedAt: now})
}

// trialTarget returns the node to try s on, or nil if there is none. It is the node with the least weighted load among
// the others that are eligible, have credit, are not ailing and are not in tried.
func (v *view) trialTarget(s *slot, tried []string) *peer {
	if s.class == nil {
		return nil
	}
	var best *peer
	for _, p := range s.class.candidates {
		if p.id == v.self || p.Ailing != nil || slices.Contains(tried, p.id) || !v.isEligible(s, p) || v.credit(p) == 0 {
			continue
		}
		if best == nil || isLighter(s, p, best) {
			best = p
		}
	}
	return best
}

// checkTrials reads the status of each resource that has been on trial for long enough, and drops inconclusive trials.
func (l *Loop) checkTrials(now Instant) {
	l.trials.open = slices.DeleteFunc(l.trials.open, func(t *trial) bool {
		s := l.view.slots[t.key]
		moved := s == nil || !s.isActive() || s.holder == nil || s.holder.id != t.node
		switch {
		case t.reading:
			return false
		case now.Sub(t.startedAt) < minTrialDuration:
			return false
		case moved || now.Sub(t.startedAt) >= maxTrialDuration:
			return true // inconclusive
		}
		t.reading = true
		l.enqueue(request{
			op: Op{Read: []string{StatusPath(t.key)}},
			then: func(res Result, _ Answer, err error) {
				t.reading = false
				if err == nil {
					l.endTrial(t, res.Read[0])
				}
			},
		})
		return false
	})
}

// endTrial records the result of t from the resource's status record. An absent record means that the resource is
// healthy.
func (l *Loop) endTrial(t *trial, rec Record) {
	var s Status
	healthy := rec.Deleted
	if !healthy && (json.Unmarshal(rec.Value, &s) != nil || s.Node != t.node || s.Attempts <= t.attempts && !slices.Contains(s.Tried, t.node)) {
		return // the new holder has not recorded a failed attempt yet
	}
	all := &l.trials
	all.open = slices.DeleteFunc(all.open, func(o *trial) bool { return o == t })
	all.results = append(all.results, trialResult{l.cfg.Clock(), healthy})
	e := Event{Type: Tried, Key: t.key, Node: t.node, Reason: TrialWell}
	all.interval = minTrialInterval
	if !healthy {
		e.Reason = TrialFailed
		all.interval = min(2*max(all.interval, minTrialInterval), maxTrialInterval)
	}
	l.emit(e)
}

// Trials distinguish a faulty node from resources that fail everywhere: only a resource that works elsewhere counts
// against the node. Such a node is ailing. It lowers the weight in its own key, so that rebalancing takes its failing
// resources away. It detects its recovery through the resources that remain. If none remain, it starts again from the
// lowest weight, and goes up one stage for each minute without failures.
const (
	// maxAilingStage is how many times a node may lower its weight, each time to a quarter.
	maxAilingStage = 3
	// weightChangeInterval is the minimum time between two changes of the weight, because the node's key guards every
	// hand-off to it.
	weightChangeInterval = time.Minute
	// minTrialEvidence is how many recent trials must have succeeded before the node lowers its weight. At least twice
	// as many must have succeeded as failed.
	minTrialEvidence = 3
	// idleRecoveryDelay is how long an ailing node without resources waits before it raises its weight, which is its
	// only way to detect a recovery.
	idleRecoveryDelay = 5 * time.Minute
)

// Ailing is set in the record of a node on which resources fail that work on other nodes.
type Ailing struct {
	Of     int64     `json:"of"` // the configured weight
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
}

// health is the node's assessment of whether it is ailing.
type health struct {
	stage        int     // how many times the weight was lowered
	changedAt    Instant // when stage last changed
	healthySince Instant // since when at most a tenth of the holds keep failing; 0: more do
	reason       string
	since        time.Time
}

// updateWeight lowers or raises this node's weight according to its failures and trials. It is called once a second.
// failing is the number of resources that keep failing here.
func (l *Loop) updateWeight(failing int, now Instant) {
	if !l.registered || l.leaving {
		return
	}
	all := len(l.holds)
	succeeded, failed := l.trials.countResults(now)
	v := &l.health
	switch {
	case failing*10 > all:
		v.healthySince = 0
	case v.healthySince == 0:
		v.healthySince = now
	}
	rank, limit := l.view.ailingRank()
	switch {
	case v.stage > 0 && rank >= limit:
		l.setHealthStage(0, "", now) // with so many ailing nodes, the fault is external
	case v.changedAt != 0 && now.Sub(v.changedAt) < weightChangeInterval:
	case v.stage > 0 && (v.isRecovered(all, now) || failed >= minTrialEvidence && failed >= succeeded):
		l.trials.results = nil // lowering the weight again needs new evidence
		l.setHealthStage(v.stage-1, v.reason, now)
	case v.stage > 0 && v.stage < maxAilingStage && all == 0:
		l.setHealthStage(maxAilingStage, v.reason, now) // so that the next step up risks few healthy resources
	case v.stage == maxAilingStage || rank >= limit || succeeded < minTrialEvidence || succeeded < 2*failed:
	case v.stage > 0 && 2*failing >= max(all, 1), v.stage == 0 && 2*(failing+succeeded) >= all+succeeded:
		l.setHealthStage(v.stage+1, fmt.Sprintf("%d of %d resources fail here, and %d of %d tried elsewhere run there", failing, all, succeeded, succeeded+failed), now)
	}
	l.publishWeight()
}

// isRecovered reports whether a node with held resources has been healthy for long enough to raise its weight.
func (h *health) isRecovered(held int, now Instant) bool {
	least := weightChangeInterval
	if held == 0 {
		least = idleRecoveryDelay
	}
	return h.healthySince != 0 && now.Sub(h.healthySince) >= least
}

// setHealthStage sets the ailing stage and emits Ailed. Each stage divides the node's weight by four.
func (l *Loop) setHealthStage(stage int, reason string, now Instant) {
	v := &l.health
	if v.stage == 0 {
		v.since = time.Now().UTC().Truncate(time.Second)
	}
	v.stage, v.changedAt, v.reason = stage, now, reason
	e := Event{Type: Ailed, Count: int(l.currentWeight())}
	if stage > 0 {
		e.Err = errors.New(reason)
	}
	l.emit(e)
}

// currentWeight returns the configured weight, reduced according to the ailing stage.
func (l *Loop) currentWeight() int64 { return max(1, l.cfg.Self.Weight>>(2*l.health.stage)) }

// publishWeight writes the current weight and Ailing to the node's key, if they have changed.
func (l *Loop) publishWeight() {
	p, v := l.view.peer(l.cfg.Self.ID), l.health
	if p == nil || p.Weight == l.currentWeight() && (p.Ailing != nil) == (v.stage > 0) {
		return
	}
	l.updateNodeKey(func(n *Node) {
		n.Weight, n.Ailing = l.currentWeight(), nil
		if v.stage > 0 {
			n.Ailing = &Ailing{Of: l.cfg.Self.Weight, Reason: v.reason, Since: v.since}
		}
	})
}

// ailingRank returns how many ailing nodes have precedence over this one, and the limit on ailing nodes, which is a
// third of all. If two nodes exceed the limit by starting at the same time, the one with the greater id reverts.
func (v *view) ailingRank() (rank, limit int) {
	me := v.nodes[v.self]
	for _, p := range v.members {
		if p != me && p.Ailing != nil && (me == nil || me.Ailing == nil || p.id < v.self) {
			rank++
		}
	}
	return rank, (len(v.members) + 2) / 3
}

// From one node, a provider that is down looks like a fault of that node. So each node publishes signatures of its
// failures, and no resource is tried on a node that has the same failure already.
const (
	// failureSettleTime is how long a failure must have lasted here before other nodes are expected to have published
	// it.
	failureSettleTime = 3 * time.Second
	// failureRetention is how long a signature stays published after its last failure. When a provider recovers, some
	// resources are still waiting out their backoff.
	failureRetention = 2 * maxRestartDelay
	// failureCacheTTL is how long the signatures of other nodes are cached.
	failureCacheTTL = 5 * time.Second
	// maxSignatures is how many signatures a node publishes. It picks the lowest, so that all nodes pick the same.
	maxSignatures = 1000
)

// failuresPath returns the path at which a node publishes its signatures, on its node lease.
func failuresPath(node string) string { return "trials/" + node }

// signature identifies a failure by the resource's kind, the host of its url, and the constant words of the error. For
// unanswered deliveries, the destination replaces the kind and the host, because feeds of all kinds share sinks.
type signature uint32

// publishedFailures is the value at failuresPath.
type publishedFailures struct {
	Signatures []signature `json:"signatures"` // in ascending order
}

var (
	urlHost = regexp.MustCompile(`://(?:[^/?#]*@)?([^/?#]*)`)
	// variableWord matches the words that differ between two errors with one cause: addresses, paths, times and ids.
	variableWord = regexp.MustCompile(`\S*[0-9/]\S*`)
)

// signatureOf computes the signature of a resource's failure from the text of its error.
func signatureOf(key Key, spec json.RawMessage, failure string) signature {
	var fields struct {
		URL string `json:"url"`
	}
	_ = json.Unmarshal(spec, &fields) // a spec without a url has no host
	host := ""
	if found := urlHost.FindStringSubmatch(fields.URL); found != nil {
		host = found[1]
	}
	return hashFailure(key.Kind+" "+host, key, failure)
}

// hashFailure computes a signature from where a resource's failure occurs, and from its text.
func hashFailure(place string, key Key, failure string) signature {
	words := strings.FieldsFunc(variableWord.ReplaceAllString(failure, ""), func(r rune) bool { return r == ':' || !isIDRune(r) })
	words = slices.DeleteFunc(words, func(word string) bool { return word == key.ID })
	return signature(xxhash.Sum64String(place + " " + strings.Join(words, " ")))
}

// failureSet holds the signatures of this node's failures, and those last read from other nodes.
type failureSet struct {
	own     map[signature]failureSpan
	changed bool // own has other signatures than were published
	writing bool
	doubt   doubt.Key

	others  map[string][]signature // by node
	readAt  Instant                // when others was requested
	reading int                    // requests in flight
}

// failureSpan is when a failure was first and last seen.
type failureSpan struct{ first, last Instant }

// recordSignature records the signature of a hold's failure, if it has failed on this node. An error inherited from the
// previous holder doesn't count.
func (l *Loop) recordSignature(h *hold, now Instant) {
	if h.retry == &emptyRetryState {
		return
	}
	if attempts, failing := h.failedAttempts(); !failing || attempts < 1 {
		return
	}
	t, f := h.retry, &l.failures
	err := h.condition().Err
	text := truncateError(err)
	if line := callback.LastLine(err); line != "" { // most commands fail with the same exit code
		text += ": " + line
	}
	switch unanswered := stall.Find(err).Unanswered; {
	case text == t.signedError:
	case unanswered.HasBegun():
		t.signedError, t.signature = text, hashFailure(unanswered.Destination, h.key, unanswered.Cause)
	default:
		t.signedError, t.signature = text, signatureOf(h.key, h.spec, text)
	}
	span, known := f.own[t.signature]
	if !known {
		span.first, f.changed = now, true
	}
	span.last = now
	f.own[t.signature] = span
}

// publishFailures writes this node's signatures if they have changed.
func (l *Loop) publishFailures(now Instant) {
	f := &l.failures
	for s, span := range f.own {
		if now.Sub(span.last) > failureRetention {
			delete(f.own, s)
			f.changed = true
		}
	}
	if !f.changed && !f.doubt.NeedsWrite() || f.writing || !l.registered {
		return
	}
	all := slices.Sorted(maps.Keys(f.own))
	value, _ := json.Marshal(publishedFailures{all[:min(len(all), maxSignatures)]}) // numbers always encode
	f.changed, f.writing = false, true
	l.enqueue(request{
		op: Op{Path: failuresPath(l.cfg.Self.ID), Value: value, Lease: l.nodeLease().id},
		then: func(res Result, _ Answer, err error) {
			f.changed, f.writing = f.changed || !res.Done, false
			if res.Done {
				f.doubt.RecordSuccess()
			} else if isUnknownOutcome(err) {
				f.doubt.RecordUnknown()
			}
		},
	})
}

// sharingNodes returns the other nodes that have the same failure as h. If that is not known yet, it starts a read of
// their signatures when one is due and returns false.
func (l *Loop) sharingNodes(h *hold, now Instant) (nodes []string, known bool) {
	f, s := &l.failures, h.retry.signature
	settled := f.own[s].first.Add(failureSettleTime)
	if now < settled || f.reading > 0 {
		return nil, false
	}
	if f.readAt < settled || now.Sub(f.readAt) > failureCacheTTL {
		l.readFailures(now)
		return nil, false
	}
	for node, signatures := range f.others {
		if _, shared := slices.BinarySearch(signatures, s); shared {
			nodes = append(nodes, node)
		}
	}
	return nodes, true
}

// readFailures reads the signatures of all other nodes.
func (l *Loop) readFailures(now Instant) {
	f := &l.failures
	f.others, f.readAt = map[string][]signature{}, now
	for _, p := range l.view.members {
		if p.id == l.cfg.Self.ID {
			continue
		}
		f.reading++
		l.enqueue(request{
			op: Op{Read: []string{failuresPath(p.id)}},
			then: func(res Result, _ Answer, err error) {
				f.reading--
				var published publishedFailures
				if err != nil {
					f.readAt = 0
				} else if json.Unmarshal(res.Read[0].Value, &published) == nil {
					f.others[p.id] = published.Signatures
				}
			},
		})
	}
}
