package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specfile"
	"github.com/drm-cluster/drm/internal/term"
)

func newApply(p process) *cobra.Command {
	a := &applyCommand{operator: newOperator(p), reader: specfile.Reader{Stdin: p.stdin}, plan: &control.Plan{}}
	a.Canonical, a.Same = specfile.Canonical, specfile.Same
	cmd := &cobra.Command{
		Use:   "apply -f DIR|FILE|-",
		Short: "Create, update and prune resources to match files",
		Long: "Create, update and prune resources to match JSON or YAML files, and show the changes. Directories are read recursively.\n" +
			"Every file is either read or named as skipped.\n\n" +
			"A file is the spec of the resource that it is named after: websocket/trades.json is websocket/trades. Or it has documents of\n" +
			"the form {\"kind\": …, \"id\": …, \"spec\": {…}}, as the standard input must. drm get -o yaml exports such documents.\n\n" +
			"Everything is checked first, then written, then pruned. A wrong file, a conflict with somebody else's change or a prune beyond\n" +
			"--max-removal stops the run before the first write, with exit code 1. A resource paused with drm pause stays paused.",
		Example: "  drm apply -f specs/ --prune --dry-run\n  drm apply -f specs/ --prune --max-removal 0.5 --wait 2m",
		Args: func(cmd *cobra.Command, args []string) error {
			// The value of --wait is optional, so pflag leaves that of "--wait 2m" among the arguments.
			if f := cmd.Flags(); len(args) > 0 && f.Changed("wait") && f.Set("wait", args[0]) == nil {
				args = args[1:]
			}
			if len(args) > 0 {
				return fmt.Errorf("unexpected %q; each file or directory has a -f before it, and --wait takes a duration such as 30s", args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(a.files) == 0 {
				return withExitCode(exitUsage, errors.New("name the files or their directory with -f"))
			}
			if inRange := a.MaxRemoval >= 0 && a.MaxRemoval <= 1; !inRange {
				return withExitCode(exitUsage, errors.New("--max-removal is a fraction from 0 to 1, such as 0.5"))
			}
			a.wait.Healthy, a.hasMaxRemoval = cmd.Flags().Changed("wait"), cmd.Flags().Changed("max-removal")
			err := a.readAndApply()
			if a.output == "json" {
				if err := printJSON(a.stdout, a.buildReport(err)); err != nil {
					return withExitCode(exitError, err)
				}
			}
			return err
		},
	}
	f := cmd.Flags()
	a.defineFlags(f)
	a.output = "text"
	f.VarP(oneOf(&a.output, "text", "json"), "output", "o", "how to print it: text or json")
	_ = f.SetAnnotation("output", unboundFlag, []string{"a DRM_OUTPUT that is set for other commands must not break apply"})
	f.StringArrayVarP(&a.files, "file", "f", nil, "file or directory of specs, or - for the standard input; may be repeated")
	f.BoolVar(&a.dryRun, "dry-run", false, "check and show the changes, but write nothing")
	f.BoolVar(&a.Prune, "prune", false, "remove the resources of this --owner that are no longer in the files")
	f.Float64Var(&a.MaxRemoval, "max-removal", 1, "largest fraction of the owner's resources to prune; if not given, a terminal asks above 0.5")
	f.BoolVar(&a.Force, "force", false, "overwrite and adopt resources that somebody else has put or changed")
	f.StringVar(&a.Owner, "owner", "apply", "name of this set of files, if several sets are applied to one cluster")
	f.Var((*listFlag)(&a.reader.CustomKinds), "custom-kinds", "directory names that are kinds although no node runs them yet")
	f.DurationVar(&a.wait.Timeout, "wait", 5*time.Second, "how long to wait for all resources to be healthy; if not given, only new specs of custom kinds are awaited")
	f.Lookup("wait").NoOptDefVal = "1m"
	return cmd
}

// applyCommand holds the flags and state of one run of drm apply.
type applyCommand struct {
	*operator
	control.ApplyOptions
	files         []string
	reader        specfile.Reader
	wait          control.Wait
	dryRun        bool
	hasMaxRemoval bool // --max-removal was given

	skipped   []specfile.Result
	plan      *control.Plan
	validated bool // the plan has passed all checks
}

// wrapNotApplied marks err as having stopped the command before its first write.
func wrapNotApplied(err error) error { return fmt.Errorf("nothing is applied:\n%w", err) }

// readAndApply reads and validates all files, and connects to etcd only if they have no errors.
func (a *applyCommand) readAndApply() error {
	if slices.Contains(a.files, "-") {
		a.promptStdin("the specs")
	}
	for _, v := range a.reader.Read(a.files) {
		if v.Skipped {
			a.skipped = append(a.skipped, v)
			fmt.Fprint(a.stderr, "drm: ", v)
		}
	}
	wanted, skipped, err := a.reader.Wanted()
	if err != nil {
		return withExitCode(exitError, wrapNotApplied(err))
	}
	a.Skipped = skipped
	return a.withEtcd(func(ctx context.Context) error { return a.run(ctx, wanted) })
}

// run plans the changes, writes them unless this is a dry run, prints them, and waits as --wait specifies.
func (a *applyCommand) run(ctx context.Context, wanted []control.Wanted) (err error) {
	a.plan, err = a.control.PlanApply(ctx, wanted, a.ApplyOptions)
	a.warn(a.plan.Warnings...)
	if err == nil {
		err = a.confirmPrune(ctx)
	}
	a.validated = err == nil
	if !a.validated {
		err = wrapNotApplied(err)
	} else if !a.dryRun {
		err = a.control.Apply(ctx, a.plan)
	}
	if a.output == "text" {
		a.buildReport(nil).print(a.stdout)
	}
	switch {
	case err != nil:
		return err
	case a.dryRun:
		return a.control.PredictWait(ctx, a.plan, a.wait)
	}
	return a.control.AwaitApplied(ctx, a.plan, a.wait)
}

// confirmPrune prompts for confirmation if more than half of the owner's resources would be removed. It does not prompt
// in a dry run, with --max-removal, or without a terminal.
func (a *applyCommand) confirmPrune(ctx context.Context) error {
	if a.dryRun || a.hasMaxRemoval || !control.ExceedsMaxRemoval(a.plan.Removals, a.plan.Owned, 0.5) {
		return nil
	}
	terminal := term.Terminal(a.stdin)
	if terminal == nil && slices.Contains(a.files, "-") && term.Terminal(a.stderr) != nil {
		terminal, _ = os.Open("/dev/tty") // nil without a controlling terminal
		defer terminal.Close()
	}
	if terminal == nil {
		return nil
	}
	for _, c := range a.plan.Changes {
		if c.Action == control.Removed {
			fmt.Fprintln(a.stderr, " ", term.Plain(c.String()))
		}
	}
	fmt.Fprintf(a.stderr, "Remove these %d of %d resources? [y/N] ", a.plan.Removals, a.plan.Owned)
	return callback.Await(ctx, "the confirmation", func() error {
		reply, _ := bufio.NewReader(terminal).ReadString('\n') // a read error counts as no
		if !slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(reply))) {
			return errors.New("the prune was not confirmed; --max-removal 1 allows it without asking")
		}
		return nil
	})
}

// applyReport is the output of drm apply.
type applyReport struct {
	DryRun    bool                   `json:"dry_run"`
	Resources []reportedChange       `json:"resources"`
	Counts    map[control.Action]int `json:"counts"`
	Skipped   map[string]string      `json:"skipped,omitempty"` // reason for skipping, by file
	Warnings  []string               `json:"warnings,omitempty"`
	Error     string                 `json:"error,omitempty"`
}

type reportedChange struct {
	control.Change
	Diff []string `json:"diff,omitempty"`
}

// buildReport lists the conflicts, and the changes that were made or that a dry run would make.
func (a *applyCommand) buildReport(err error) applyReport {
	r := applyReport{a.dryRun, []reportedChange{}, map[control.Action]int{}, map[string]string{}, a.plan.Warnings, ""}
	if err != nil {
		r.Error = err.Error()
	}
	for _, v := range a.skipped {
		r.Skipped[v.File] = v.Note
	}
	for _, c := range a.plan.Changes {
		if c.Action != "" && (c.Done || a.dryRun && a.validated || c.Action == control.Differs) {
			change := reportedChange{Change: c}
			if c.Old != nil {
				change.Diff = specfile.Difference(c.Kind, c.Old, c.New)
			}
			r.Resources = append(r.Resources, change)
			r.Counts[c.Action]++
		}
	}
	return r
}

// print writes a line and a diff for each change, followed by the totals.
func (r applyReport) print(w io.Writer) {
	for _, c := range r.Resources {
		if c.Action == control.Kept {
			c.Action = "stays"
		}
		if c.Action != control.Unchanged || c.Note != "" {
			fmt.Fprintln(w, term.Plain(strings.TrimSuffix(fmt.Sprintf("%s %s: %s", c.Key, c.Action, c.Note), ": ")))
		}
		for _, line := range c.Diff {
			fmt.Fprintf(w, "  %s\n", term.Cut(term.Plain(line), term.MaxCell))
		}
	}
	var counts []string
	for _, action := range []control.Action{control.Added, control.Changed, control.Adopted, control.Removed, control.Unchanged} {
		if n := r.Counts[action]; n > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", n, action))
		}
	}
	if len(counts) > 0 {
		fmt.Fprintf(w, "%s%s\n", map[bool]string{true: "would be: "}[r.DryRun], strings.Join(counts, ", "))
	}
}
