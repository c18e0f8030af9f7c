//go:build linux

package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// Limits on one round, so that three etcd members and five nodes must be able to survive it.
const (
	maxFaults   = 4
	maxNodesHit = 2 // nodes hit by a fault
)

// injection is a scheduled fault with its random parameters.
type injection struct {
	fault
	node  int           // the node to hit, from 1; 0 for none
	delay time.Duration // after the previous injection of the round
	seed  uint64        // for the fault's own random choices
}

// deck is a shuffled list of faults from which rounds are drawn. The same seed gives the same rounds.
type deck struct {
	rand      *rand.Rand
	faults    []fault        // all faults that are possible on this machine
	remaining []fault        // not yet drawn since the last shuffle
	misses    map[string]int // by name, how often in a row a fault has had no effect
}

// maxPlays is how often in a row a fault may have no effect before a strict campaign fails.
const maxPlays = 4

func newDeck(seed uint64, faults []fault) *deck {
	return &deck{rand: rand.New(rand.NewPCG(seed, seed)), faults: faults, misses: map[string]int{}}
}

// nextRound draws the next round, and reshuffles first if the deck is empty. It takes the first etcd fault, because a
// round can have only one, then every other fault that fits, and returns them in random order.
func (d *deck) nextRound() []injection {
	if len(d.remaining) == 0 {
		d.remaining = append(d.remaining, d.faults...)
		d.rand.Shuffle(len(d.remaining), func(i, j int) { d.remaining[i], d.remaining[j] = d.remaining[j], d.remaining[i] })
	}
	if first := slices.IndexFunc(d.remaining, func(f fault) bool { return f.target == hitsEtcd }); first > 0 {
		f := d.remaining[first]
		d.remaining = slices.Insert(slices.Delete(d.remaining, first, first+1), 0, f)
	}
	nodes := d.rand.Perm(nodeCount)
	var round []injection
	var left []fault
	for _, f := range d.remaining {
		if !fitsRound(f, round) {
			left = append(left, f)
			continue
		}
		c := injection{fault: f, delay: time.Duration(d.rand.Int64N(int64(700 * time.Millisecond))), seed: d.rand.Uint64()}
		if f.target == hitsNode {
			c.node = nodes[0] + 1
			nodes = nodes[1:]
		}
		round = append(round, c)
	}
	d.remaining = left
	d.rand.Shuffle(len(round), func(i, j int) { round[i], round[j] = round[j], round[i] })
	return round
}

// returnIneffective puts the faults of round that are named in ineffective back into the deck. It returns an error for
// those that have now had no effect maxPlays times in a row.
func (d *deck) returnIneffective(round []injection, ineffective []string) error {
	var errs []error
	for _, f := range round {
		if !slices.Contains(ineffective, f.name) {
			delete(d.misses, f.name)
		} else if d.misses[f.name]++; d.misses[f.name] < maxPlays {
			d.remaining = append(d.remaining, f.fault)
		} else {
			errs = append(errs, fmt.Errorf("%s: no effect in %d rounds; the log has the reasons", f.name, maxPlays))
		}
	}
	return errors.Join(errs...)
}

// fitsRound reports whether f can be added to round without exceeding what the cluster must survive.
func fitsRound(f fault, round []injection) bool {
	nodes := 0
	for _, c := range round {
		switch {
		case f.alone, c.alone:
			return false
		case f.target == hitsEtcd && c.target == hitsEtcd, f.startsNodes && c.dropsClaims, f.dropsClaims && c.startsNodes:
			return false
		case c.target == hitsNode:
			nodes++
		}
	}
	return len(round) < maxFaults && (f.target != hitsNode || nodes < maxNodesHit)
}

// runSchedule runs rounds until the configured end or the first violation, and then runs the final checks.
func (c *campaign) runSchedule() {
	d := newDeck(c.seed, c.availableFaults())
	c.logf("seed %d: %d nodes, %d members of etcd, %d resources, a TTL of %v; logs in %s", c.seed, nodeCount, memberCount, resources, c.ttl, c.dir)
	began := time.Now()
	lost := 0
	for round, over := 1, false; !over && len(c.allViolations()) == 0; round++ {
		faults := d.nextRound()
		c.ineffective = nil
		c.runRound(round, faults)
		if !c.lenient {
			if err := d.returnIneffective(faults, c.ineffective); err != nil {
				c.addViolation(checkEffect, err)
			}
		}
		for _, f := range faults {
			if slices.Contains(machineLossFaults, f.name) {
				lost++
			}
		}
		switch {
		case c.losses > 0:
			over = lost >= c.losses
		case c.duration > 0:
			over = time.Since(began) > c.duration
		default:
			over = len(d.remaining) == 0
		}
	}
	c.logf("%d machines were lost", lost)
	c.finish()
}

// availableFaults returns the configured faults that this machine can inject.
func (c *campaign) availableFaults() []fault {
	var all []fault
	for _, f := range allFaults() {
		times := 1
		if len(c.only) > 0 {
			times = countOf(c.only, f.name)
		}
		if times > 0 && (f.needs == needsNetwork && c.network == nil || f.needs == needsDisks && c.disks == nil) {
			// Few machines can slow a disk down, so that fault is required only if it was selected by name.
			if !c.lenient && (f.needs != needsDisks || len(c.only) > 0) {
				c.addViolation(checkEffect, fmt.Errorf("this machine can't inject %q; -campaign.lenient leaves it out", f.name))
			}
			c.logf("LEFT OUT: %s", f.name)
			continue
		}
		all = append(all, slices.Repeat([]fault{f}, times)...)
	}
	return all
}

func countOf(names []string, name string) (n int) {
	for _, other := range names {
		if other == name {
			n++
		}
	}
	return n
}

// runRound injects the faults, waits for the cluster to converge or the bound to pass, heals the faults, and runs the
// checks.
func (c *campaign) runRound(number int, faults []injection) {
	names := make([]string, len(faults))
	for i, f := range faults {
		names[i] = f.String()
	}
	what := fmt.Sprintf("round %d (%s)", number, strings.Join(names, "; "))
	c.logf("%s", what)
	c.steerWebPage(faults)
	heals, err := c.inject(faults)
	since := time.Now()
	fatal := slices.ContainsFunc(faults, func(f injection) bool { return f.blocksWrites })
	var least time.Duration
	for _, f := range faults {
		least = max(least, f.minDuration)
	}
	if fatal && err == nil {
		c.sleepUntil(since, least)
		c.checkReports("during " + what)
		last := len(heals) - 1 // the fault that blocks writes was injected last
		since, least = time.Now(), 0
		err = errors.Join(err, heals[last]())
		heals = heals[:last]
	}
	bound := c.scaleLimit(boundOf(faults))
	var took time.Duration
	if err == nil {
		took, err = c.awaitConverged(since, least, bound)
	}
	if err != nil {
		c.addViolation(checkCalm, fmt.Errorf("%s: not within %v: %w", what, bound, err))
	} else {
		c.logf("round %d: converged after %v (bound %v)", number, took.Round(10*time.Millisecond), bound)
		c.checkReports("at the end of " + what)
	}
	c.report.add(faults, took, bound)
	for _, heal := range heals {
		c.must(heal())
	}
	c.restoreAndCheck()
	c.endCrashLoops()
}

// inject injects the faults in sequence, and returns their heal functions in the order in which to call them. A fault
// that blocks writes comes last, because the others may need to write to etcd.
func (c *campaign) inject(faults []injection) (heals []func() error, err error) {
	slices.SortStableFunc(faults, func(a, b injection) int { return injectionOrder(a) - injectionOrder(b) })
	var lastHeals []func() error
	for _, f := range faults {
		c.sleepUntil(time.Now(), f.delay)
		c.logf("  %s", f)
		heal, err := f.inject(c, f, rand.New(rand.NewPCG(f.seed, 0)))
		switch {
		case heal == nil:
		case f.healsLast:
			lastHeals = append(lastHeals, heal)
		default:
			heals = append(heals, heal)
		}
		if err != nil {
			return append(heals, lastHeals...), fmt.Errorf("%s: %w", f, err)
		}
	}
	return append(heals, lastHeals...), nil
}

func injectionOrder(c injection) int {
	if c.blocksWrites {
		return 1
	}
	return 0
}

// boundOf returns the recovery bound of a round. Node and key faults recover concurrently, so the longest counts. The
// etcd fault's bound is added, because an election may restart the TTLs.
func boundOf(faults []injection) time.Duration {
	var most, etcd time.Duration
	for _, f := range faults {
		if f.target == hitsEtcd {
			etcd = f.bound
		} else {
			most = max(most, f.bound)
		}
	}
	return most + etcd
}

// restoreAndCheck restarts exited nodes, waits for the cluster to converge, and checks connections, reports and
// leaks.
func (c *campaign) restoreAndCheck() {
	for again := true; again; again = !c.allRunning() { // a supervisor may kill a frozen worker just after it resumes
		since := time.Now()
		c.must(c.restartNodes())
		c.must(c.removeChurned())
		if c.requireConverged("its end", since, boundRejoin) != nil {
			return
		}
	}
	c.checkConnections()
	c.checkReports("with all faults healed")
	c.blackouts = nil // as later events crowd the chart, it draws a break ever further from its time
	c.leaks.check(c)
}

// checkConnections checks the recorder's connections for overlaps and epoch order.
func (c *campaign) checkConnections() {
	c.syncWatch()
	r := c.rec.Record()
	c.checkOverlaps(r, c.holder)
	c.checkEpochOrder(r, c.openedDuringOutage)
}

// restartNodes restarts every exited node, as systemd would, and retries until all have joined the cluster.
func (c *campaign) restartNodes() error {
	deadline := time.Now().Add(retryTimeout)
	for i := 0; i < nodeCount; {
		err := c.restartNode(i)
		switch {
		case err == nil:
			i++
		case time.Now().After(deadline):
			return err
		default:
			c.logf("%v; it is started again", err)
		}
	}
	return nil
}

// restartLastNodes restarts the exited nodes in the middle of a round if no other could hold a resource. On a busy
// machine, supervisors may kill all workers that a fault has spared.
func (c *campaign) restartLastNodes() {
	if !slices.ContainsFunc(c.nodes[:], func(n *fleet.Node) bool { return isRunning(n) && !c.unreachable[n.ID] }) {
		c.logf("NO NODE IS LEFT, so those that have exited are started again")
		c.must(c.restartNodes())
	}
}

// restartNode starts the node with index i unless it is running. It first waits for both of its old processes to exit.
func (c *campaign) restartNode(i int) error {
	ctx, cancel := context.WithTimeout(c.ctx, retryTimeout)
	defer cancel()
	if n := c.nodes[i]; n != nil {
		if isRunning(n) || c.unreachable[n.ID] {
			return nil
		}
		for _, p := range []*fleet.Process{n.Supervisor, n.Worker} {
			if p == nil { // the node ended before its worker was known
				continue
			}
			select {
			case <-p.Ended():
			case <-ctx.Done():
				return fmt.Errorf("wait for the processes of node %s to exit: %w", n.ID, ctx.Err())
			}
		}
	}
	client, err := c.healthyClient()
	if err != nil {
		return err
	}
	c.fleet.Client = client
	c.nodes[i], err = c.fleet.Start(ctx, nodeID(i+1))
	return err
}

func isRunning(n *fleet.Node) bool { return n.Supervisor.Running() && n.Worker.Running() }

func (c *campaign) allRunning() bool {
	return !slices.ContainsFunc(c.nodes[:], func(n *fleet.Node) bool { return !isRunning(n) })
}

// sleepUntil waits until d has passed since since.
func (c *campaign) sleepUntil(since time.Time, d time.Duration) {
	for time.Since(since) < d && c.ctx.Err() == nil {
		c.pollDelay()
	}
}

// awaitCondition polls holds until it returns true or limit has passed, and reports whether it has returned true.
func (c *campaign) awaitCondition(limit time.Duration, holds func() bool) bool {
	ctx, cancel := context.WithTimeout(c.ctx, limit)
	defer cancel()
	return wait.Poll(ctx, holds)
}

func (c injection) String() string {
	if c.node != 0 && !c.alone {
		return c.name + " (" + nodeID(c.node) + ")"
	}
	return c.name
}
