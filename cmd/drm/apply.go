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

	"github.com/drm-cluster/drm/cmd/drm/internal/specfile"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/control"
)

func newApply(p process) *cobra.Command {
	a := &applyCommand{operator: newOperator(p), reader: specfile.Reader{Stdin: p.stdin}, plan: &control.Plan{}}
	cmd := &cobra.Command{
		Use:   "apply -f DIR|FILE|-",
		Short: "Create, update and prune resources from files",
		Long: "Create, update and prune resources to match JSON or YAML files, and print the changes. Directories\n" +
			"are read recursively. Every file is either read or reported as skipped.\n\n" +
			"A file holds the spec of the resource that its path names: websocket/trades.json is\n" +
			"websocket/trades. It may instead hold documents of the form {\"kind\": …, \"id\": …, \"spec\": {…}}, as\n" +
			"drm get -o yaml exports them. Standard input must use this form.\n\n" +
			"All files are validated first, then the changes are written, then resources are pruned. An invalid\n" +
			"file, a conflict with another writer, or a prune above --max-removal stops the command before its\n" +
			"first write, with exit code 1. A resource paused with drm pause stays paused.",
		Example: "  drm apply -f specs/ --prune --dry-run\n  drm apply -f specs/ --prune --wait 2m",
		Args: func(cmd *cobra.Command, args []string) error {
			// The value of --wait is optional, so pflag leaves that of "--wait 2m" among the arguments.
			if f := cmd.Flags(); len(args) > 0 && f.Changed("wait") && f.Set("wait", args[0]) == nil {
				args = args[1:]
			}
			if len(args) > 0 {
				return fmt.Errorf("unexpected argument %q; put -f before each file or directory, and give --wait a duration such as 30s", args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(a.files) == 0 {
				return withExitCode(exitUsage, errors.New("specify files or directories with -f"))
			}
			if inRange := a.MaxRemoval >= 0 && a.MaxRemoval <= 1; !inRange {
				return withExitCode(exitUsage, errors.New("--max-removal must be a fraction from 0 to 1, such as 0.5"))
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
	a.defineOutputFlag(f)
	_ = f.SetAnnotation("output", unboundFlag, []string{"a DRM_OUTPUT that is set for other commands must not break apply"})
	f.StringArrayVarP(&a.files, "file", "f", nil, "spec file or directory, or - for standard input; may be repeated")
	f.BoolVar(&a.dryRun, "dry-run", false, "validate and print the changes without writing them")
	f.BoolVar(&a.Prune, "prune", false, "remove the resources of this --owner that are no longer in the files")
	f.Float64Var(&a.MaxRemoval, "max-removal", control.DefaultMaxRemoval, "maximum fraction of the owner's resources to prune; if unset, a terminal prompts for more")
	f.BoolVar(&a.Force, "force", false, "overwrite and adopt resources that another writer has created or changed")
	f.StringVar(&a.Owner, "owner", "apply", "name of this set of files, if several sets are applied to one cluster")
	f.Var((*listFlag)(&a.reader.CustomKinds), "custom-kinds", "directory names to treat as kinds even if no node runs them yet")
	f.DurationVar(&a.wait.Timeout, "wait", 5*time.Second, "how long to wait for all resources to become healthy; if unset, waits only for nodes to accept new specs of custom kinds")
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
func wrapNotApplied(err error) error { return fmt.Errorf("nothing was applied:\n%w", err) }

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
	tty, closeTTY := a.openPrompt()
	defer closeTTY()
	options := a.ApplyOptions
	if tty != nil {
		options.MaxRemoval = 1 // confirmPrune applies the limit
	}
	a.plan, err = a.control.PlanApply(ctx, wanted, options)
	for _, w := range wanted {
		for _, warning := range specfile.ListWarnings(w.Key, w.Spec) {
			a.plan.Warnings = append(a.plan.Warnings, w.Key.String()+": "+warning)
		}
	}
	a.warn(a.plan.Warnings...)
	if err == nil && control.ExceedsMaxRemoval(a.plan.Removals, a.plan.Owned, a.MaxRemoval) {
		err = a.confirmPrune(ctx, tty)
	}
	a.validated = err == nil
	if !a.validated {
		err = wrapNotApplied(err)
	} else if !a.dryRun {
		err = a.control.Apply(ctx, a.plan)
	}
	if a.output != "json" {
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

// openPrompt returns the terminal on which a prune above the default limit can be confirmed. It returns nil in a dry
// run, with --max-removal, or without a terminal.
func (a *applyCommand) openPrompt() (tty *os.File, closeTTY func()) {
	if !a.Prune || a.dryRun || a.hasMaxRemoval {
		return nil, func() {}
	}
	tty = terminal.File(a.stdin)
	if tty == nil && slices.Contains(a.files, "-") && terminal.File(a.stderr) != nil {
		tty, _ = os.Open("/dev/tty") // nil without a controlling terminal
		return tty, func() { _ = tty.Close() }
	}
	return tty, func() {}
}

// confirmPrune lists the removals of the plan, and returns an error unless the user confirms them on tty.
func (a *applyCommand) confirmPrune(ctx context.Context, tty *os.File) error {
	for _, c := range a.plan.Changes {
		if c.Action == control.Removed {
			fmt.Fprintln(a.stderr, " ", terminal.Sanitize(c.String()))
		}
	}
	fmt.Fprintf(a.stderr, "Remove these %d of %d resources? [y/N] ", a.plan.Removals, a.plan.Owned)
	return callback.Await(ctx, "the confirmation", func() error {
		reply, _ := bufio.NewReader(tty).ReadString('\n') // a read error counts as no
		if !slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(reply))) {
			return errors.New("the prune was not confirmed; --max-removal 1 skips the prompt")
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
func (r applyReport) print(to io.Writer) {
	w := bufio.NewWriter(to)
	defer w.Flush()
	for _, c := range r.Resources {
		if c.Action == control.Kept {
			c.Action = "stays"
		}
		if c.Action != control.Unchanged || c.Note != "" {
			fmt.Fprintln(w, terminal.Sanitize(strings.TrimSuffix(fmt.Sprintf("%s %s: %s", c.Key, c.Action, c.Note), ": ")))
		}
		for _, line := range c.Diff {
			fmt.Fprintf(w, "  %s\n", terminal.Truncate(line, terminal.MaxCell))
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
