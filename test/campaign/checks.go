//go:build linux

package campaign

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// The names of the checks. For each, broken.go has a build that must fail it.
const (
	checkHeldTwice = "no resource is held twice"
	checkLocks     = "a lock has one holder at a time"
	checkFrozen    = "a holder that was frozen sends nothing, and hangs up on waking"
	checkEpochs    = "epochs only grow"
	checkCalm      = "all is held again in time"
	checkTrust     = "all is let go before the TTL is over"
	checkLeaks     = "no process grows"
	checkLinear    = "operations on claims are linearizable"
	checkAccount   = "every change is accounted for"
	checkLogs      = "no node panics or races"
	checkEffect    = "every fault has an effect"
	checkForeign   = "no process uses a foreign etcd"
	checkCrashLoop = "nothing moves to a node in a crash loop"
	checkTruth     = "reports are true"
)

// violation is one failure of a check.
type violation struct {
	check string
	err   error
}

// checker collects violations. Call its methods only from the test's goroutine.
type checker struct {
	violations      []violation
	frozen          map[string][]interval // by node
	excused         int                   // overlaps excused because the node was frozen
	checkedOverlaps int                   // number of overlaps checked so far
}

// interval is a period in which a node was frozen or cut off.
type interval struct{ from, until time.Time }

// resumeGrace is how long a frozen node may take to disconnect after it resumes.
const resumeGrace = 5 * time.Second

func newChecker() *checker { return &checker{frozen: map[string][]interval{}} }

func (j *checker) addViolation(check string, err error) {
	j.violations = append(j.violations, violation{check, err})
}

func (j *checker) allViolations() []violation { return j.violations }

func (j *checker) recordFreeze(node string) {
	j.frozen[node] = append(j.frozen[node], interval{from: time.Now()})
}

func (j *checker) recordResume(node string) { j.frozen[node][len(j.frozen[node])-1].until = time.Now() }

// checkOverlaps checks the overlaps recorded since the last call. Call it only after all frozen nodes have had time to
// disconnect. holder returns the node that held an epoch of a resource.
func (j *checker) checkOverlaps(r recorder.Record, holder func(resource string, epoch int64) string) {
	ended := map[string]recorder.Conn{}
	for _, c := range r.Conns {
		ended[connKey(c)] = c
	}
	for _, o := range r.Overlaps[j.checkedOverlaps:] {
		node := holder(o.Older.Resource, o.Older.Epoch)
		f, excused := j.findFreeze(node, o)
		end := ended[connKey(o.Older)]
		switch {
		case !excused:
			j.addViolation(checkHeldTwice, fmt.Errorf("%s: node %s connected though node %s was connected: %+v",
				o.Newer.Resource, holder(o.Newer.Resource, o.Newer.Epoch), node, o))
		case end.Received != o.Older.Received:
			j.addViolation(checkFrozen, fmt.Errorf("%s: node %s was frozen and replaced, and sent %d bytes more",
				o.Older.Resource, node, end.Received-o.Older.Received))
		case end.Open() || end.Closed.After(f.until.Add(resumeGrace)):
			j.addViolation(checkFrozen, fmt.Errorf("%s: node %s resumed at %v and disconnected at %v", o.Older.Resource, node, f.until, end.Closed))
		default:
			j.excused++
		}
	}
	j.checkedOverlaps = len(r.Overlaps)
}

// connKey identifies a connection within a record.
func connKey(c recorder.Conn) string {
	return fmt.Sprintf("%s %d %d", c.Resource, c.Epoch, c.Opened.UnixNano())
}

// findFreeze returns the freeze of node that excuses an overlap. The older connection must predate the freeze, and the
// newer one must have opened under a higher epoch during the freeze or within resumeGrace of its end.
func (j *checker) findFreeze(node string, o recorder.Overlap) (interval, bool) {
	for _, f := range j.frozen[node] {
		if o.Newer.Opened.After(f.from) && o.Newer.Opened.Before(f.until.Add(resumeGrace)) && o.Older.Opened.Before(f.from) && o.Newer.Epoch > o.Older.Epoch {
			return f, true
		}
	}
	return interval{}, false
}

// checkEpochOrder checks that every connection had an epoch, and that epochs only grew. An epoch may repeat if cutOff
// reports true: a runner redials under the same epoch when the response to its dial was lost.
func (j *checker) checkEpochOrder(r recorder.Record, cutOff func(c recorder.Conn) bool) {
	for _, c := range r.Stale {
		j.addViolation(checkEpochs, fmt.Errorf("%s: epoch %d came after a higher one", c.Resource, c.Epoch))
	}
	for _, c := range r.Repeated {
		if !cutOff(c) {
			j.addViolation(checkEpochs, fmt.Errorf("%s: epoch %d came twice", c.Resource, c.Epoch))
		}
	}
	if r.Unfenced > 0 {
		j.addViolation(checkEpochs, fmt.Errorf("%d connections came without an epoch", r.Unfenced))
	}
}

const (
	// maxGap is how long a resource may lack a connection, or have a wrong one, while the cluster still counts as
	// converged. A planned move takes that long on a busy machine.
	maxGap = 500 * time.Millisecond
	// stablePeriod is how long the cluster must stay converged.
	stablePeriod = time.Second
)

// requireConverged is awaitConverged with bound scaled by scaleLimit. It logs the result, and records a violation if
// the bound is exceeded.
func (c *campaign) requireConverged(what string, since time.Time, bound time.Duration) error {
	bound = c.scaleLimit(bound)
	took, err := c.awaitConverged(since, 0, bound)
	if err != nil {
		err = fmt.Errorf("after %s: not within %v: %w", what, bound, err)
		c.addViolation(checkCalm, err)
		return err
	}
	c.logf("converged %v after %s (bound %v)", took.Round(10*time.Millisecond), what, bound)
	return nil
}

// awaitConverged waits until the cluster has been converged for stablePeriod, and least has passed since since. It
// returns the time from since to the last failed check, and an error if a check fails after bound.
func (c *campaign) awaitConverged(since time.Time, least, bound time.Duration) (took time.Duration, err error) {
	clear(c.wrongSince)
	c.checkedAt = since
	for {
		c.restartLastNodes()
		trouble := c.checkConverged()
		now := time.Since(since)
		if trouble != nil {
			took = now
		}
		switch {
		case trouble != nil && now > bound:
			return took, trouble
		case now-took >= stablePeriod && now >= least:
			return took, nil
		case c.ctx.Err() != nil:
			return took, c.ctx.Err()
		}
		c.pollDelay()
	}
}

// checkConverged compares the live connections with the claims. It returns an error for each mismatch that has lasted
// longer than maxGap.
func (c *campaign) checkConverged() error {
	ctx, cancel := context.WithTimeout(c.ctx, attemptTimeout)
	defer cancel()
	client, err := c.healthyClient()
	if err != nil {
		return err
	}
	c.fleet.Client = client
	claims, err := c.fleet.Claims(ctx)
	if err != nil {
		return err
	}
	wrong := map[string]string{}
	for _, id := range c.baseResources() {
		wrong[id] = fmt.Sprintf("it has no connection; its claim is %+v", claims[resourceKey(id)])
	}
	for _, conn := range c.liveConns() {
		claim, claimed := claims[resourceKey(conn.Resource)]
		switch _, ours := wrong[conn.Resource]; {
		case claimed && claim.Epoch == conn.Epoch && ours:
			delete(wrong, conn.Resource)
		default:
			wrong[conn.Resource] = fmt.Sprintf("it has a connection under epoch %d, and its claim is %+v", conn.Epoch, claim)
		}
	}
	return c.persistentErrors(wrong)
}

// persistentErrors returns the entries of wrong that have lasted longer than maxGap, counted from the last check that
// they passed.
func (c *campaign) persistentErrors(wrong map[string]string) error {
	now := time.Now()
	maps.DeleteFunc(c.wrongSince, func(id string, _ time.Time) bool { _, still := wrong[id]; return !still })
	var p problems
	for _, id := range slices.Sorted(maps.Keys(wrong)) {
		if c.wrongSince[id].IsZero() {
			c.wrongSince[id] = c.checkedAt
		}
		if now.Sub(c.wrongSince[id]) > maxGap {
			p.addf("%s: %s", id, wrong[id])
		}
	}
	c.checkedAt = now
	return p.err()
}

// healthyClient returns the client of an etcd member that is not down.
func (c *campaign) healthyClient() (*clientv3.Client, error) {
	for i, client := range c.clients {
		if !c.memberDown[i] {
			return client, nil
		}
	}
	return nil, errors.New("all etcd members are down")
}

// leakMargin is how many goroutines or descriptors a process may have above the expected number. Connections to etcd
// vary by some tens, whereas a real leak grows with every round.
const leakMargin = 60

// usage is a process's count of goroutines and file descriptors.
type usage struct{ goroutines, descriptors float64 }

// leakDetector holds the usage of a node without resources, and the additional usage for each resource.
type leakDetector struct{ base, perResource usage }

// measureEmpty sets the base usage. Call it while the nodes hold nothing.
func (s *leakDetector) measureEmpty(c *campaign) error {
	for i := range c.nodes {
		now, err := readUsage(c, i)
		if err != nil {
			return err
		}
		s.base.goroutines = max(s.base.goroutines, now.goroutines)
		s.base.descriptors = max(s.base.descriptors, now.descriptors)
	}
	return nil
}

// measureLoaded sets the usage per resource. Call it once all resources are held.
func (s *leakDetector) measureLoaded(c *campaign) error {
	claims, err := c.listClaims()
	if err != nil {
		return err
	}
	held := map[string]float64{}
	for _, claim := range claims {
		held[claim.Node]++
	}
	for i := range c.nodes {
		full, err := readUsage(c, i)
		if err != nil {
			return err
		}
		n := c.nodes[i]
		if held[n.ID] > 0 {
			s.perResource.goroutines = max(s.perResource.goroutines, (full.goroutines-s.base.goroutines)/held[n.ID])
			s.perResource.descriptors = max(s.perResource.descriptors, (full.descriptors-s.base.descriptors)/held[n.ID])
		}
	}
	c.logf("a node has %.0f goroutines and %.0f descriptors, and for each resource %.1f and %.1f",
		s.base.goroutines, s.base.descriptors, s.perResource.goroutines, s.perResource.descriptors)
	return nil
}

// check records a violation if a node's usage stays too high. It retries, because cleanup after a fault takes a while.
func (s *leakDetector) check(c *campaign) {
	var err error
	if !c.awaitCondition(2*slack, func() bool { err = s.findLeak(c); return err == nil }) {
		c.addViolation(checkLeaks, err)
	}
}

// findLeak returns an error if a node's usage exceeds what its resources explain by more than leakMargin.
func (s *leakDetector) findLeak(c *campaign) error {
	claims, err := c.listClaims()
	if err != nil {
		return err
	}
	held := map[string]float64{}
	for _, claim := range claims {
		held[claim.Node]++
	}
	for i := range c.nodes {
		now, err := readUsage(c, i)
		if err != nil {
			return err
		}
		n := c.nodes[i]
		most := usage{
			s.base.goroutines + held[n.ID]*s.perResource.goroutines + leakMargin,
			s.base.descriptors + held[n.ID]*s.perResource.descriptors + leakMargin,
		}
		if now.goroutines > most.goroutines || now.descriptors > most.descriptors {
			return fmt.Errorf("node %s (pid %d) holds %.0f resources and has %.0f goroutines and %.0f descriptors; the limits are %.0f and %.0f",
				n.ID, n.Worker.PID, held[n.ID], now.goroutines, now.descriptors, most.goroutines, most.descriptors)
		}
	}
	return nil
}

// readUsage reads the usage of node i from its metrics. It restarts exited nodes first, because on a busy machine
// leases can expire at any time.
func readUsage(c *campaign, i int) (usage, error) {
	for deadline := time.Now().Add(retryTimeout); ; c.pollDelay() {
		if err := c.restartNodes(); err != nil {
			return usage{}, err
		}
		m, err := c.nodes[i].Metrics(c.ctx)
		if err == nil || time.Now().After(deadline) {
			return usage{m["go_goroutines"], m["process_open_fds"]}, err
		}
	}
}
