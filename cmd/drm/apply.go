package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specfile"
	"github.com/drm-cluster/drm/internal/term"
)

func newApply(p process) *cobra.Command {
	a := &apply{operator: newOperator(p)}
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
			all, err := specfile.List(a.files, p.stdin)
			if err != nil {
				return exits(exitError, fmt.Errorf("nothing is applied:\n%w", err))
			}
			return a.do(func(ctx context.Context) error { return a.run(ctx, all) })
		},
	}
	f := cmd.Flags()
	a.define(f)
	f.StringArrayVarP(&a.files, "file", "f", nil, "file or directory of specs, or - for the standard input; may be repeated")
	f.BoolVar(&a.DryRun, "dry-run", false, "only show what would change")
	f.BoolVar(&a.Prune, "prune", false, "remove what was applied before, by the same --owner, and is in the files no more")
	f.BoolVar(&a.Force, "force", false, "also change, and from now on own, what somebody else has put or changed")
	f.StringVar(&a.Owner, "owner", "apply", "whose resources these are, where several directories are applied to one cluster")
	f.DurationVar(&a.wait, "wait", 5*time.Second, "how long to wait for the word of other programs")
	return cmd
}

// apply is one call of the command.
type apply struct {
	*operator
	control.ApplyOptions
	files []string
	wait  time.Duration
}

func (a *apply) run(ctx context.Context, wanted []control.Wanted) error {
	a.Canonical = specfile.Canonical
	changes, err := a.control.Apply(ctx, wanted, a.ApplyOptions)
	var failed []error
	counts := map[control.Action]int{}
	for _, c := range changes {
		a.show(c)
		if c.Err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", c.Key, c.Err))
		} else {
			counts[c.Action]++
		}
	}
	failed = append(failed, err, a.control.AwaitAccepted(ctx, changes, a.wait))
	counts[control.Unchanged] += counts[control.Adopted]
	var said []string
	for _, action := range []control.Action{control.Added, control.Changed, control.Removed, control.Unchanged} {
		if n := counts[action]; n > 0 {
			said = append(said, fmt.Sprintf("%d %s", n, action))
		}
	}
	if len(said) > 0 {
		fmt.Fprintf(a.stdout, "%s%s\n", map[bool]string{true: "would be: "}[a.DryRun], strings.Join(said, ", "))
	}
	return errors.Join(failed...)
}

// show prints what was changed about a resource.
func (a *apply) show(c control.Change) {
	said := string(c.Action)
	switch {
	case c.Action == control.Unchanged, c.Err != nil && c.Action != control.Differs:
		return
	case c.Action == control.Adopted:
		said = string(control.Unchanged)
	case c.Action == control.Kept:
		said = "stays: the files have it no more, but somebody else has changed it since"
	}
	fmt.Fprintln(a.stdout, c.Key, said)
	if c.New != nil {
		for _, line := range specfile.Difference(c.Old, c.New) {
			fmt.Fprintf(a.stdout, "  %s\n", term.Cut(line, term.MaxCell))
		}
	}
}
