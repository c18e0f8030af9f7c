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
)

// A trial is a move to see whether another node does better with what goes wrong here again and again. It helps the
// resource when the fault lies with this node, and tells this node so: what it gave away is looked at later. Trials are
// few, since a fault of the other end looks the same and no move helps against it.
const (
	// attemptsBeforeTrial is how many attempts in a row go wrong on a node before another one is tried.
	attemptsBeforeTrial = 5
	// maxTrialNodes is on how many nodes a resource is tried. What goes wrong on all of them is its own fault, or that of the
	// other end.
	maxTrialNodes = 3
	// maxOpenTrials is how many trials of a node may be without a verdict.
	maxOpenTrials = 8
	// Trials begin so far apart at least; the pause doubles with each that went no better, up to the longest.
	minTrialInterval = time.Second
	maxTrialInterval = time.Minute
	// A trial is judged once the other node has had some time, and given up after much.
	minTrialDuration = 15 * time.Second
	maxTrialDuration = 2 * time.Minute
	// trialResultTTL is how long the outcome of a trial counts.
	trialResultTTL = 5 * time.Minute
)

// The outcomes of trials.
const (
	TrialWell   = "well"   // it runs there
	TrialFailed = "failed" // it goes wrong there as well
)

// trial is a resource that was handed to another node because it went wrong here.
type trial struct {
	key       Key
	node      string
	attempts  int // in vain, before
	startedAt Instant
	reading   bool
}

// trialResult is what came of a trial.
type trialResult struct {
	at        Instant
	succeeded bool
}

// trialState are those of one term.
type trialState struct {
	open     []*trial
	results  []trialResult
	interval time.Duration
	nextAt   Instant // none begins before this
}

// begin takes in that a resource was handed over on trial.
func (t *trialState) begin(h *hold, to *peer, now Instant) {
	if h.stored.status != nil && len(t.open) < maxOpenTrials {
		t.open = append(t.open, &trial{key: h.key, node: to.id, attempts: h.stored.status.Attempts, startedAt: now})
	}
}

// countResults returns how many of the trials of late went well and how many did not.
func (t *trialState) countResults(now Instant) (succeeded, failed int) {
	t.results = slices.DeleteFunc(t.results, func(v trialResult) bool { return now.Sub(v.at) >= trialResultTTL })
	for _, v := range t.results {
		if v.succeeded {
			succeeded++
		}
	}
	return succeeded, len(t.results) - succeeded
}

// maybeStartTrial has a hold moved that goes wrong here again and again, if there is a node where it has not been tried
// and that doesn't have the same failure. That it has been tried here must be written down first, for the next holder
// to know. What can't run here at all is no matter of trying: it goes at once, however much of it there is.
func (l *Loop) maybeStartTrial(h *hold, now Instant) {
	t, n := &l.trials, h.stored.status
	if n == nil || !slices.Contains(n.Tried, l.cfg.Self.ID) {
		return
	}
	notHere := h.cannotRunHere()
	switch {
	case !notHere && (len(n.Tried) >= maxTrialNodes || len(t.open) >= maxOpenTrials || now < t.nextAt):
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
	if to == nil {
		return
	}
	if !notHere {
		t.interval = max(t.interval, minTrialInterval)
		t.nextAt = now.Add(t.interval)
		if l.health.stage > 0 {
			t.nextAt = now.Add(maxTrialInterval) // what they are to show is known; what is left here tells when all is well again
		}
	}
	l.queueMove(move{hold: h, to: to, cause: CauseTrial, decidedAt: now})
}

// trialTarget returns who is to try a resource that goes wrong on the nodes named: of those who may have it, have room
// and do well themselves, the one with the least load for its weight. It is nil when there is none.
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

// checkTrials asks how those fare that were given to others.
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
			return true // nothing can be said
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

// endTrial takes in what a holder has noted of a resource that it was given on trial: nothing, when all is well.
func (l *Loop) endTrial(t *trial, rec Record) {
	var s Status
	well := rec.Deleted
	if !well && (json.Unmarshal(rec.Value, &s) != nil || s.Node != t.node || s.Attempts <= t.attempts) {
		return // it is yet to be tried there
	}
	all := &l.trials
	all.open = slices.DeleteFunc(all.open, func(o *trial) bool { return o == t })
	all.results = append(all.results, trialResult{l.cfg.Clock(), well})
	e := Event{Type: Tried, Key: t.key, Node: t.node, Reason: TrialWell}
	all.interval = minTrialInterval
	if !well {
		e.Reason = TrialFailed
		all.interval = min(2*max(all.interval, minTrialInterval), maxTrialInterval)
	}
	l.emit(e)
}

// A node on which everything fails is told apart from resources that fail everywhere by trials: only what runs
// elsewhere speaks against the node. Such a node asks for less of the load by lowering the weight under its own key, so
// that balancing takes its failing resources from it. By what it keeps, it notices that all is well again. If it keeps
// nothing, it starts again from the lowest weight, and goes up one step for each minute without failures.
const (
	// maxAilingStage is how often a node lowers its weight at most, each time to a quarter.
	maxAilingStage = 3
	// weightChangeInterval is how far apart changes of the weight are at least: the key that says so guards every hand-off to the
	// node.
	weightChangeInterval = time.Minute
	// minTrialEvidence is how many trials must have gone well of late, and twice as many as went wrong.
	minTrialEvidence = 3
	// idleRecoveryDelay is after how long a node that holds nothing asks for more: it can learn nothing otherwise.
	idleRecoveryDelay = 5 * time.Minute
)

// Ailing is what a node says of itself on which resources fail that run elsewhere.
type Ailing struct {
	Of     int64     `json:"of"` // the weight that it was set to
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
}

// health is what a node makes of how its resources fare.
type health struct {
	stage        int     // how often the weight was lowered
	changedAt    Instant // when that last changed
	healthySince Instant // since when next to nothing has failed here; 0: something does
	reason       string
	since        time.Time
}

// updateWeight decides, once a second, whether this node is to ask for less of the load, or for more again.
// ill is how many resources fail here again and again.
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
		l.setHealthStage(0, "", now) // so many at once are not to blame themselves: the world outside is
	case v.changedAt != 0 && now.Sub(v.changedAt) < weightChangeInterval:
	case v.stage > 0 && (v.isRecovered(all, now) || failed >= minTrialEvidence && failed >= succeeded):
		l.trials.results = nil // to get worse again takes new evidence
		l.setHealthStage(v.stage-1, v.reason, now)
	case v.stage > 0 && v.stage < maxAilingStage && all == 0:
		l.setHealthStage(maxAilingStage, v.reason, now) // so that the next step up risks few healthy resources
	case v.stage == maxAilingStage || rank >= limit || succeeded < minTrialEvidence || succeeded < 2*failed:
	case v.stage > 0 && 2*failing >= max(all, 1), v.stage == 0 && 2*(failing+succeeded) >= all+succeeded:
		l.setHealthStage(v.stage+1, fmt.Sprintf("%d of %d resources fail here, and %d of %d tried elsewhere run there", failing, all, succeeded, succeeded+failed), now)
	}
	l.publishWeight()
}

// isRecovered tells whether all has been well for long enough to ask for more.
func (v *health) isRecovered(held int, now Instant) bool {
	least := weightChangeInterval
	if held == 0 {
		least = idleRecoveryDelay
	}
	return v.healthySince != 0 && now.Sub(v.healthySince) >= least
}

// setHealthStage changes how much less than its weight the node asks for: a quarter of it for each stage.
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

// currentWeight is what the node asks for now.
func (l *Loop) currentWeight() int64 { return max(1, l.cfg.Self.Weight>>(2*l.health.stage)) }

// publishWeight says under the node's key what it asks for, if that has changed.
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

// ailingRank returns how many nodes come before this one among those that ail, or would if it did, and how many may at
// once: a third of all. Two that begin at the same time find out here, and the one whose id comes later takes it back.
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
	// failureSettleTime is how long a failure must have lasted here before other nodes are expected to have published it.
	failureSettleTime = 3 * time.Second
	// failureRetention is how long a signature stays published after its last failure. When a provider comes back, some
	// resources are still waiting out their backoff.
	failureRetention = 2 * maxRestartDelay
	// failureCacheTTL is for how long the signatures of other nodes are used before they are read again.
	failureCacheTTL = 5 * time.Second
	// maxSignatures is how many signatures a node publishes. It takes the lowest, so that all nodes take the same.
	maxSignatures = 1000
)

// failuresPath is where a node publishes its signatures, on its node lease.
func failuresPath(node string) string { return "trials/" + node }

// signature identifies a failure by the resource's kind, the host of its url, and the constant words of the error.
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

func signatureOf(key Key, spec json.RawMessage, failure string) signature {
	var fields struct {
		URL string `json:"url"`
	}
	_ = json.Unmarshal(spec, &fields) // a spec without a url has no host
	host := ""
	if found := urlHost.FindStringSubmatch(fields.URL); found != nil {
		host = found[1]
	}
	words := strings.FieldsFunc(variableWord.ReplaceAllString(failure, ""), func(r rune) bool { return r == ':' || !isIDRune(r) })
	words = slices.DeleteFunc(words, func(word string) bool { return word == key.ID })
	return signature(xxhash.Sum64String(key.Kind + " " + host + " " + strings.Join(words, " ")))
}

// failureSet holds the signatures of this node's failures, and those last read of other nodes.
type failureSet struct {
	own     map[signature]failureSpan
	changed bool // own has other signatures than were published
	writing bool

	others  map[string][]signature // by node
	readAt  Instant                // when others were asked for
	reading int                    // requests under way
}

// failureSpan is when a failure was first and last seen.
type failureSpan struct{ first, last Instant }

// recordSignature records the signature of a hold's failure, if it has failed on this node. An error that came with the
// resource from its last holder doesn't count.
func (l *Loop) recordSignature(h *hold, now Instant) {
	if h.retry == &emptyRetryState {
		return
	}
	if attempts, failing := h.failedAttempts(); !failing || attempts < 1 {
		return
	}
	t, f := h.retry, &l.failures
	if text := truncateError(h.condition().Err); text != t.signedError {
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
	if !f.changed || f.writing || !l.registered {
		return
	}
	all := slices.Sorted(maps.Keys(f.own))
	value, _ := json.Marshal(publishedFailures{all[:min(len(all), maxSignatures)]}) // numbers always encode
	f.changed, f.writing = false, true
	l.enqueue(request{
		op: Op{Path: failuresPath(l.cfg.Self.ID), Value: value, Lease: l.nodeLease().id},
		then: func(res Result, _ Answer, _ error) {
			f.changed, f.writing = f.changed || !res.Done, false
		},
	})
}

// sharingNodes returns the other nodes that have the same failure as a hold. If that is not known yet, it asks the
// store and returns false.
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

// readFailures reads the signatures of all other nodes. A node of an earlier version publishes none.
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
