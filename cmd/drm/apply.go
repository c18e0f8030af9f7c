package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources"
)

func newApply(p process) *cobra.Command {
	a := &apply{operator: newOperator(p), changes: map[string]int{}, written: map[cluster.Key]int64{}}
	cmd := &cobra.Command{
		Use:   "apply -f DIR|FILE|-",
		Short: "Have the resources that files describe, and show what that changes",
		Long: "Have the resources that files describe, in JSON or YAML, and show what that changes. Of a directory, all .json, .yaml and .yml\n" +
			"files count, also in those below it.\n\n" +
			"A file is the spec of the resource that it is called after: websocket/trades.json is websocket/trades. Or its documents name\n" +
			"their resources themselves, each as {\"kind\": …, \"id\": …, \"spec\": {…}}; so do all on the standard input.\n\n" +
			"If anything in the files is wrong, nothing is written. What somebody else has put, or has changed since it was applied, is left\n" +
			"as it is and told, unless you --force it. For kinds that only other programs know, their word on the spec is waited for.\n" +
			"The exit code is 1 if anything is not as the files want it.",
		Example: "  drm apply -f resources/ --dry-run\n  drm apply -f resources/ --prune",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return fmt.Errorf("unexpected %q; each file or directory has a -f before it", args[0])
			}
			return nil
		},
		RunE: func(*cobra.Command, []string) error {
			if len(a.files) == 0 {
				return exits(exitUsage, errors.New("name the files or their directory with -f"))
			}
			if slices.Contains(a.files, "-") {
				p.await("the specs")
			}
			all, err := p.list(a.files)
			if err != nil {
				return exits(exitError, fmt.Errorf("nothing is applied:\n%w", err))
			}
			return a.do(func(ctx context.Context) error { return a.run(ctx, all) })
		},
	}
	f := cmd.Flags()
	a.define(f)
	f.StringArrayVarP(&a.files, "file", "f", nil, "file or directory of specs, or - for the standard input; may be repeated")
	f.BoolVar(&a.dryRun, "dry-run", false, "only show what would change")
	f.BoolVar(&a.prune, "prune", false, "remove what was applied before, by the same --owner, and is in the files no more")
	f.BoolVar(&a.force, "force", false, "also change, and from now on own, what somebody else has put or changed")
	f.StringVar(&a.owner, "owner", "apply", "whose resources these are, where several directories are applied to one cluster")
	f.DurationVar(&a.wait, "wait", 5*time.Second, "how long to wait for the word of other programs")
	return cmd
}

// apply is one call of the command. What it puts it also marks, below a part of the prefix that no node looks at.
type apply struct {
	*operator
	files                []string
	dryRun, prune, force bool
	owner                string
	wait                 time.Duration

	changes map[string]int        // how many were added, changed, …
	written map[cluster.Key]int64 // as of which revision
}

const appliedRoot = "applied/"

// appliedMark says who has applied a resource, and what: its spec is still that, or somebody else has changed it.
type appliedMark struct {
	Owner string `json:"owner"`
	Spec  string `json:"spec"` // its digest
}

// applied is a resource as it is in etcd.
type applied struct {
	spec, mark cluster.Record
	ours       bool // as this owner has put it
}

func (a *apply) read(ctx context.Context, keys []cluster.Key) ([]applied, error) {
	var paths []string
	for _, k := range keys {
		paths = append(paths, cluster.ResourcePath(k), appliedRoot+k.String())
	}
	found, err := a.store.Read(ctx, paths...)
	if err != nil {
		return nil, fmt.Errorf("read resources: %w", err)
	}
	all := make([]applied, len(keys))
	for i := range keys {
		now := applied{spec: found[2*i], mark: found[2*i+1]}
		var mark appliedMark
		now.ours = !now.mark.Deleted && !now.spec.Deleted && now.spec.Created <= now.mark.Rev && json.Unmarshal(now.mark.Value, &mark) == nil &&
			mark == appliedMark{a.owner, digest(now.spec.Value)}
		all[i] = now
	}
	return all, nil
}

// digest is the same for all ways to write a spec.
func digest(spec []byte) string {
	if v, err := resources.ParseExact(spec); err == nil {
		if written, err := resources.Canonical(v); err == nil {
			spec = written
		}
	}
	sum := sha256.Sum256(spec)
	return hex.EncodeToString(sum[:16])
}

func (a *apply) run(ctx context.Context, all []listed) error {
	keys := make([]cluster.Key, len(all))
	for i, l := range all {
		keys[i] = l.Key
	}
	now, err := a.read(ctx, keys)
	if err != nil {
		return err
	}
	var failed []error
	for i, l := range all {
		if err := a.apply(ctx, l, now[i]); err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", l.Key, err))
		}
	}
	if a.prune {
		failed = append(failed, a.pruneBut(ctx, keys))
	}
	failed = append(failed, a.verdicts(ctx))
	said := []string{}
	for _, change := range []string{"added", "changed", "removed", "unchanged"} {
		if n := a.changes[change]; n > 0 {
			said = append(said, fmt.Sprintf("%d %s", n, change))
		}
	}
	if len(said) > 0 {
		fmt.Fprintf(a.stdout, "%s%s\n", map[bool]string{true: "would be: "}[a.dryRun], strings.Join(said, ", "))
	}
	return errors.Join(failed...)
}

var (
	errOthers  = errors.New("somebody else has put or changed it, and it is left as it is; --force has it as the file says")
	errChanged = errors.New("somebody has changed it just now, and it is left as it is; look, and apply again")
)

func (a *apply) apply(ctx context.Context, l listed, now applied) error {
	as := digest(l.spec)
	same := !now.spec.Deleted && digest(now.spec.Value) == as
	change, differs := "changed", []string(nil)
	switch {
	case now.spec.Deleted:
		change = "added"
	case same && (now.ours || !a.force):
		a.changes["unchanged"]++
		return nil
	case same: // and somebody else's until now
		change = "unchanged"
	default:
		differs = difference(now.spec.Value, l.spec)
	}
	if !now.spec.Deleted && !now.ours && !a.force {
		a.show(l.Key, "differs", differs)
		return errOthers
	}
	a.show(l.Key, change, differs)
	mark, err := json.Marshal(appliedMark{a.owner, as})
	if err != nil {
		return err
	}
	spec := cluster.Op{Path: now.spec.Path, Value: l.spec, Lease: now.spec.Lease}
	if same {
		spec = cluster.Op{} // its holder need not begin anew
	}
	rev, err := a.commit(ctx, now, spec, cluster.Op{Path: now.mark.Path, Value: mark})
	if err == nil {
		a.changes[change]++
		if rev > 0 && !same {
			a.written[l.Key] = rev
		}
	}
	return err
}

// show says what is changed about a resource.
func (a *apply) show(k cluster.Key, change string, differs []string) {
	fmt.Fprintf(a.stdout, "%s %s\n", k, change)
	for _, line := range differs {
		fmt.Fprintf(a.stdout, "  %s\n", cut(line, mostCell))
	}
}

// commit makes changes if the resource is still as it was when they were shown: all, or none.
func (a *apply) commit(ctx context.Context, now applied, ops ...cluster.Op) (rev int64, err error) {
	if a.dryRun {
		return 0, nil
	}
	for i := range ops {
		ops[i].If = []cluster.Guard{{Path: now.spec.Path, Rev: revision(now.spec)}, {Path: now.mark.Path, Rev: revision(now.mark)}}
	}
	answer, err := a.store.Commit(ctx, ops)
	switch {
	case err != nil:
		return 0, err
	case !answer.Results[len(ops)-1].Done:
		return 0, errChanged
	}
	return answer.Rev, nil
}

// revision is that of a guard.
func revision(r cluster.Record) int64 {
	if r.Deleted {
		return 0
	}
	return r.Rev
}

// pruneBut removes what this owner has applied and the files have no more. What somebody else has changed since is
// theirs now.
func (a *apply) pruneBut(ctx context.Context, kept []cluster.Key) error {
	keep := map[cluster.Key]bool{}
	for _, k := range kept {
		keep[k] = true
	}
	var gone []cluster.Key
	err := a.store.List(ctx, lease.Range{Below: appliedRoot}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			kind, id, _ := strings.Cut(strings.TrimPrefix(r.Path, appliedRoot), "/")
			var mark appliedMark
			if k := (cluster.Key{Kind: kind, ID: id}); !keep[k] && json.Unmarshal(r.Value, &mark) == nil && mark.Owner == a.owner {
				gone = append(gone, k)
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read what was applied: %w", err)
	}
	slices.SortFunc(gone, cluster.Key.Compare)
	now, err := a.read(ctx, gone)
	if err != nil {
		return err
	}
	var failed []error
	for i, k := range gone {
		ops := []cluster.Op{{Path: now[i].mark.Path, Delete: true}}
		if now[i].ours {
			ops = append(ops, cluster.Op{Path: now[i].spec.Path, Delete: true})
		}
		if _, err := a.commit(ctx, now[i], ops...); err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", k, err))
			continue
		}
		switch {
		case now[i].ours:
			a.show(k, "removed", nil)
			a.changes["removed"]++
		case !now[i].spec.Deleted:
			a.show(k, "stays: the files have it no more, but somebody else has changed it since", nil)
		}
	}
	return errors.Join(failed...)
}

// goodAfter is for how long a resource runs without a word of trouble until its spec counts as good: a holder notes
// what fails once a second, and begins a new run, under a new epoch, within two.
const goodAfter = 3 * time.Second

// verdicts waits until those who hold what was written say what they think of it, as far as only they can tell: until
// each has run for a while under one epoch and nothing is wrong, or something is, or there was enough time.
func (a *apply) verdicts(ctx context.Context) error {
	var keys []cluster.Key
	newest := int64(0)
	for k, rev := range a.written {
		if !slices.Contains(kinds.Names(), k.Kind) {
			keys, newest = append(keys, k), max(newest, rev)
		}
	}
	if len(keys) == 0 || a.wait <= 0 {
		return nil
	}
	slices.SortFunc(keys, cluster.Key.Compare)
	var wrong []error
	var failed error
	began, well := time.Now(), time.Time{} // since when
	epochs := map[cluster.Key]int64{}
	err := cluster.Watch(ctx, a.store, lease.Boottime, func(s *cluster.Snapshot) bool {
		if s.Rev() < newest {
			return true
		}
		troubles, err := a.troubles(ctx, keys)
		if err != nil {
			failed = err
			return false
		}
		wrong = nil
		waiting := false
		for _, k := range keys {
			info, _ := s.Resource(k)
			trouble := troubles[k]
			if trouble.SpecRev != 0 && trouble.SpecRev < a.written[k] {
				trouble = cluster.Status{} // it is with the spec before
			}
			if epochs[k] != info.Epoch {
				epochs[k], well = info.Epoch, time.Time{}
			}
			h := a.tell(info, nil, &trouble)
			if why := reason(h); why != "" && !h.Paused {
				wrong = append(wrong, fmt.Errorf("%s: it is put, and %s: %s", k, h.State, why))
				waiting = waiting || h.Pending != nil
			}
		}
		now := time.Now()
		if len(wrong) > 0 {
			well = time.Time{}
		} else if well.IsZero() {
			well = now
		}
		done := len(wrong) > 0 && !waiting || !well.IsZero() && now.Sub(well) >= goodAfter
		return !done && now.Sub(began) < a.wait
	})
	return errors.Join(append(wrong, failed, err)...)
}
