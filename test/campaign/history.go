//go:build linux

package campaign

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/drm-cluster/drm/cluster"
)

// never is the return time of an operation with an unknown outcome, which may take effect at any later time.
const never = cluster.Instant(math.MaxInt64)

// operation is one attempted write to the claim of a resource.
type operation struct {
	by               string
	callAt, returnAt cluster.Instant
	write            write
	outcome          outcome
	rev              int64 // revision of the write, if it took effect
	found            found // the claim as it was, if the guard failed
	hasOtherGuards   bool  // the write may fail even if the claim is as expected
}

// write is a compare-and-swap on a claim: it puts the claim on a lease, or deletes it, if its revision is as expected.
// A put without a guard is treated as expecting no claim.
type write struct {
	lease    cluster.LeaseID // 0 for a delete
	expected int64           // 0 if no claim is expected
}

// found is the revision and the lease of a claim as it was read. The revision is 0 if there was no claim.
type found struct {
	rev   int64
	lease cluster.LeaseID
}

type outcome int

const (
	unknown outcome = iota // may have taken effect, or may still
	done
	guardFailed // a guard did not hold
	refused     // had no effect, and reveals nothing about the claim
	vanished    // deleted unconditionally, by its lease or by an operator
)

// logLine holds the fields of a node's log line that the history needs. Package lease writes these lines.
type logLine struct {
	Msg      string
	Commit   int64
	Boottime cluster.Instant
	Rev      int64
	Err      string
	Unknown  bool
	Ops      []struct {
		Path   string
		Delete bool
		Lease  cluster.LeaseID
		If     []cluster.Guard
	}
	Results []struct {
		Done  bool
		Found []struct {
			Path  string
			Rev   int64
			Lease cluster.LeaseID
		}
	}
}

// histories holds the operations on claims, by resource.
type histories map[string][]*operation

// readLog adds the operations that a node's log records.
func (h histories) readLog(path, node string) error {
	file, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("read log of node %s: %w", node, err)
	}
	defer file.Close()
	sent := map[int64][]*operation{} // by commit number
	lines := bufio.NewReaderSize(file, 1<<20)
	for {
		text, err := lines.ReadBytes('\n')
		if err != nil {
			return nil // a killed node never sent the commit of an unfinished line
		}
		var line logLine
		if json.Unmarshal(text, &line) != nil {
			continue // not JSON: output of a panic or the race detector
		}
		switch line.Msg {
		case "commit sent":
			sent[line.Commit] = h.addCommit(line, node)
		case "commit answered":
			line.applyResults(sent[line.Commit])
			delete(sent, line.Commit)
		}
	}
}

// addCommit adds the claim writes of a logged commit. The result has one element for each op, which is nil if the op
// doesn't write a claim.
func (h histories) addCommit(line logLine, node string) []*operation {
	all := make([]*operation, len(line.Ops))
	for i, op := range line.Ops {
		resource, ok := strings.CutPrefix(op.Path, claimsPrefix)
		if !ok {
			continue
		}
		o := &operation{by: node, callAt: line.Boottime, returnAt: never, write: write{lease: op.Lease}}
		for _, guard := range op.If {
			if guard.Path == op.Path {
				o.write.expected = guard.Rev
			} else {
				o.hasOtherGuards = true
			}
		}
		all[i] = o
		h[resource] = append(h[resource], o)
	}
	return all
}

// applyResults sets the outcome of a commit's operations from its logged response.
func (l logLine) applyResults(ops []*operation) {
	for i, o := range ops {
		if o == nil || l.Unknown {
			continue
		}
		o.returnAt = l.Boottime
		switch {
		case l.Err != "":
			o.outcome = refused
		case l.Results[i].Done:
			o.outcome, o.rev = done, l.Rev
		default:
			o.outcome = refused // unless the response includes the claim
			for _, f := range l.Results[i].Found {
				if strings.HasPrefix(f.Path, claimsPrefix) {
					o.outcome, o.found = guardFailed, found{f.Rev, f.Lease}
				}
			}
		}
	}
}

// claimsPrefix is the key prefix of claims, relative to the cluster's prefix.
const claimsPrefix = "claims/"

// register is the model's state of a claim: its lease and its epoch.
type register struct {
	lease cluster.LeaseID // 0 if there is no claim
	epoch int64           // the claim's revision; unused if revUnknown
	last  int64           // highest known revision of any change
	// revUnknown is set if the claim was put by an unacknowledged write, at some revision above last.
	revUnknown bool
}

// isAt reports whether the claim can be at revision rev, where 0 means no claim.
func (r register) isAt(rev int64) bool {
	switch {
	case rev == 0 || r.lease == 0:
		return rev == 0 && r.lease == 0
	case r.revUnknown:
		return rev > r.last
	}
	return rev == r.epoch
}

// withRevision returns the register with an unknown revision resolved to rev.
func (r register) withRevision(rev int64) register {
	if r.revUnknown && rev != 0 {
		return register{lease: r.lease, epoch: rev, last: rev}
	}
	return r
}

// step is porcupine's sequential specification. It reports whether an operation is legal in a state, and returns the
// next state.
func step(state, input, output any) (bool, any) {
	r, o := state.(register), output.(*operation)
	w := input.(write)
	switch o.outcome {
	case done:
		if !r.isAt(w.expected) || o.rev <= max(r.last, w.expected) {
			return false, r
		}
		return true, register{lease: w.lease, epoch: o.rev, last: o.rev}
	case guardFailed:
		if !r.isAt(o.found.rev) || o.found.rev != 0 && o.found.lease != r.lease {
			return false, r
		}
		return o.hasOtherGuards || o.found.rev != w.expected, r.withRevision(o.found.rev)
	case vanished:
		if r.lease != w.lease || !r.isAt(w.expected) || o.rev <= max(r.last, w.expected) {
			return false, r
		}
		return true, register{last: o.rev}
	default: // Assume that it took effect if it could. If it never did, porcupine orders it last, where it is harmless.
		if !r.isAt(w.expected) {
			return true, r
		}
		r = r.withRevision(w.expected)
		return true, register{lease: w.lease, last: r.last, revUnknown: w.lease != 0}
	}
}

var model = porcupine.Model{
	Init:              func() any { return register{} },
	Step:              step,
	DescribeOperation: func(_, output any) string { return output.(*operation).String() },
	DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
}

func (o *operation) String() string {
	what := fmt.Sprintf("%s: put on %s if %d", o.by, o.write.lease, o.write.expected)
	switch {
	case o.outcome == vanished:
		return fmt.Sprintf("the value put on %s at %d vanished at %d", o.write.lease, o.write.expected, o.rev)
	case o.write.lease == 0:
		what = fmt.Sprintf("%s: delete if %d", o.by, o.write.expected)
	}
	switch o.outcome {
	case done:
		return fmt.Sprintf("%s: done at %d", what, o.rev)
	case guardFailed:
		return fmt.Sprintf("%s: not done, it is at %d on %s", what, o.found.rev, o.found.lease)
	}
	return what + ": unknown"
}

// checkLinearizable returns an error unless the operations on one claim are linearizable. Claims are independent, so
// each is checked alone. The error lists the operations in call order.
func checkLinearizable(resource string, ops []*operation) error {
	history := make([]porcupine.Operation, 0, len(ops))
	for _, o := range ops {
		if o.outcome != refused {
			history = append(history, porcupine.Operation{Input: o.write, Call: int64(o.callAt), Output: o, Return: int64(o.returnAt)})
		}
	}
	switch result := porcupine.CheckOperationsTimeout(model, history, 30*time.Second); result {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return fmt.Errorf("%s: the linearizability check of %d operations timed out after 30 s", resource, len(history))
	}
	return fmt.Errorf("%s: its operations are not linearizable:\n%s", resource, formatOperations(ops))
}

// formatOperations lists the operations in call order, one per line.
func formatOperations(ops []*operation) string {
	ops = slices.Clone(ops)
	slices.SortStableFunc(ops, func(a, b *operation) int { return int(a.callAt - b.callAt) })
	var text strings.Builder
	for _, o := range ops {
		back := "never"
		if o.returnAt != never {
			back = o.returnAt.Sub(o.callAt).String()
		}
		fmt.Fprintf(&text, "  at %v, for %s: %v\n", time.Duration(o.callAt), back, o)
	}
	return text.String()
}

// accountFor matches the operations on one claim with the changes that etcd reported. Every acknowledged write must be
// a change, and every put must have been requested. It returns ops plus an operation for each unexplained deletion,
// such as a lease's expiry.
func accountFor(resource string, ops []*operation, changes []change) ([]*operation, []error) {
	var errs []error
	acknowledged := map[int64]*operation{}
	tried := map[cluster.LeaseID]bool{} // leases of unacknowledged puts
	for _, o := range ops {
		switch o.outcome {
		case done, vanished:
			acknowledged[o.rev] = o
		case unknown:
			tried[o.write.lease] = true
		}
	}
	var before change
	for _, c := range changes {
		o := acknowledged[c.rev]
		delete(acknowledged, c.rev)
		switch {
		case c.lease != 0 && o == nil && !tried[c.lease]:
			errs = append(errs, fmt.Errorf("%s: it was put on lease %s at %d, and no node logged that write", resource, c.lease, c.rev))
		case c.lease != 0 && o != nil && o.write.lease != c.lease:
			errs = append(errs, fmt.Errorf("%s: it is on lease %s at %d, and %v", resource, c.lease, c.rev, o))
		case c.lease == 0 && o == nil:
			ops = append(ops, &operation{
				by: "etcd", returnAt: c.seen, write: write{before.lease, before.rev}, outcome: vanished, rev: c.rev,
			})
		}
		if c.lease != 0 && c.version != 1 && c.version != before.version+1 {
			errs = append(errs, fmt.Errorf("%s: between %d and %d a change was missed: the campaign's own watch is at fault", resource, before.rev, c.rev))
		}
		before = c
	}
	for rev, o := range acknowledged {
		errs = append(errs, fmt.Errorf("%s: %v, and etcd knows of no change at %d", resource, o, rev))
	}
	return ops, errs
}
