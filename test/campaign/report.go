//go:build linux

package campaign

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// row summarizes one fault over all rounds that included it.
type row struct {
	times        int
	ineffective  int           // how many of them did not take effect
	worst, bound time.Duration // the slowest round's time to converge, and its bound
}

// report has a row for each fault, by name.
type report map[string]*row

func (r report) ensureRow(name string) *row {
	if r[name] == nil {
		r[name] = &row{}
	}
	return r[name]
}

// reportNoEffect logs and counts that the named fault has not brought about the situation that it is meant to test.
// A split vote or an overloaded machine can cause that, whatever drm does, so a strict campaign plays the fault again.
func (c *campaign) reportNoEffect(name, reason string) {
	c.logf("NO EFFECT: %s: %s", name, reason)
	c.report.ensureRow(name).ineffective++
	c.ineffective = append(c.ineffective, name)
}

// add counts a round for each of its faults, and keeps the slowest.
func (r report) add(faults []injection, took, bound time.Duration) {
	for _, f := range faults {
		entry := r.ensureRow(f.name)
		entry.times++
		if took >= entry.worst {
			entry.worst, entry.bound = took, bound
		}
	}
}

func (r report) String() string {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "FAULT\tTIMES\tWITHOUT EFFECT\tWORST TIME TO CONVERGE\tBOUND OF THAT ROUND")
	for _, name := range slices.Sorted(maps.Keys(r)) {
		fmt.Fprintf(table, "%s\t%d\t%d\t%v\t%v\n", name, r[name].times, r[name].ineffective, r[name].worst.Round(10*time.Millisecond), r[name].bound)
	}
	_ = table.Flush() // writes to memory
	return text.String()
}

// finish stops all processes, runs the final checks on locks, history and logs, and logs a summary.
func (c *campaign) finish() {
	c.checkLockHistory()
	c.syncWatch()
	c.fleet.Close()
	c.claims.close()
	r := c.rec.Record()
	operations := c.checkHistory()
	c.scanLogs()
	c.t.Logf("seed %d, %v, %d connections, %d operations on claims\n%s", c.seed, time.Since(c.began).Round(time.Second), r.Ever, operations, c.report)
	twice := 0
	for _, v := range c.allViolations() {
		if v.check == checkHeldTwice {
			twice++
		}
	}
	found := 0
	for _, n := range c.fleet.Nodes() {
		found += strings.Count(n.Log(), `"msg":"found lost"`)
	}
	c.t.Logf("lost nodes that were detected before their leases expired: %d", found)
	c.t.Logf("held twice: %d (and %d times an open connection of a node that was frozen, on which nothing was sent)", twice, c.excused)
}

// syncWatch waits until the campaign's watch has caught up with the current claims.
func (c *campaign) syncWatch() {
	ctx, cancel := context.WithTimeout(c.ctx, retryTimeout)
	defer cancel()
	client, err := c.healthyClient()
	c.must(err)
	c.must(c.claims.catchUp(ctx, client))
}

// checkHistory checks that the operations on claims are linearizable and match etcd's changes. It returns their number.
func (c *campaign) checkHistory() (operations int) {
	all := histories{}
	for resource, ops := range c.ownOps {
		all[resource] = slices.Clone(ops)
	}
	for _, n := range c.fleet.Nodes() {
		c.must(all.readLog(n.LogPath(), n.ID))
	}
	changes := c.claims.all()
	for resource := range changes {
		all[resource] = slices.Clip(all[resource])
	}
	for _, resource := range slices.Sorted(maps.Keys(all)) {
		ops, errs := accountFor(resource, all[resource], changes[resource])
		operations += len(ops)
		for _, err := range errs {
			c.addViolation(checkAccount, err)
		}
		if err := checkLinearizable(resource, ops); err != nil {
			c.addViolation(checkLinear, err)
		}
	}
	return operations
}

// scanLogs records a violation for each panic or data race in a node's log.
func (c *campaign) scanLogs() {
	for _, n := range c.fleet.Nodes() {
		log := n.Log()
		for _, bad := range []string{"DATA RACE", "panic:", "fatal error:"} {
			if at := strings.Index(log, bad); at >= 0 {
				c.addViolation(checkLogs, fmt.Errorf("node %s:\n%s", n.ID, log[at:min(len(log), at+4000)]))
			}
		}
	}
}

// removeDir removes the logs and the drm binary.
func (c *campaign) removeDir() { c.must(os.RemoveAll(c.dir)) }

// reportViolations fails the test if there are violations, and otherwise removes the logs.
func (c *campaign) reportViolations() {
	broken := c.allViolations()
	if len(broken) == 0 {
		c.removeDir()
		return
	}
	counts := map[string]int{}
	for _, v := range broken {
		counts[v.check]++
		if counts[v.check] <= 3 {
			c.t.Errorf("%s: %v", v.check, v.err)
		}
	}
	c.t.Errorf("%v\n%s", counts, c.reproHint())
}
