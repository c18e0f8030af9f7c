package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/control"
)

func newDrain(p process) *cobra.Command {
	d := &drainCommand{operator: newOperator(p)}
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move all resources off a node, and cordon it",
		Long: "Move all resources from a node to other nodes, and cordon it until drm uncordon. The node keeps\n" +
			"running. With --force, resources that no other node can take stay on it until one can.\n\n" +
			"The command returns when all of these hold:\n" +
			"  - the node has confirmed that it requests no more resources and holds no claim;\n" +
			"  - each of its resources is claimed by another live node, or was removed;\n" +
			"  - for 2 s, the new holders have renewed their leases and reported no errors for those\n" +
			"    resources. Resources that were already failing are exempt;\n" +
			"  - no scheduled run is in progress under the node's name;\n" +
			"  - with --deadline and without --force, no lock is held under that name.\n\n" +
			"The command names what is left on the machine: locks, nodes of drm work, and schedules that no\n" +
			"other node can run.\n\n" +
			"A feed whose sink is blocked loses its buffered messages when it moves. The command warns of such\n" +
			"feeds; run it with --dry-run to find them first.\n\n" +
			"An interrupt or --deadline stops the wait, but not the drain. Run the same command again to see its\n" +
			"progress.\n\n" +
			"--until-exit is for a preStop hook in Kubernetes. The cordon then ends when the node exits, or\n" +
			"loses its lease in an outage of etcd. NODE defaults to $DRM_NODE.",
		Example: "  drm drain a --reason 'new kernel' --deadline 5m && ssh a reboot",
		Args: func(cmd *cobra.Command, args []string) error {
			return cobra.ExactArgs(1)(cmd, d.addDefaultNode(args))
		},
		RunE: func(_ *cobra.Command, args []string) error {
			if d.deadline < 0 {
				return withExitCode(exitUsage, fmt.Errorf("--deadline is %v; it must not be negative", d.deadline))
			}
			d.node = d.addDefaultNode(args)[0]
			return d.withEtcd(d.run)
		},
	}
	f := cmd.Flags()
	d.defineFlags(f)
	f.StringVar(&d.reason, "reason", "", "reason to record, shown by drm nodes")
	f.BoolVar(&d.wait, "wait", true, "wait for the drain to complete")
	f.DurationVar(&d.deadline, "deadline", 0, "maximum time to wait; on timeout, lists the remaining resources, runs and locks, and exits with 1 (default: no limit)")
	f.BoolVar(&d.force, "force", false, "drain even if no other node can take some resources, or the node is not running; don't wait for locks")
	f.BoolVar(&d.dryRun, "dry-run", false, "only show where the resources would go, and which would lose buffered messages")
	f.BoolVar(&d.untilExit, "until-exit", false, "leave no cordon behind when the node exits, unless it was cordoned before")
	_ = f.SetAnnotation("until-exit", unboundFlag, []string{"a drain before a reboot would end too early"})
	return cmd
}

// drainCommand holds the flags and the argument of drm drain.
type drainCommand struct {
	*operator
	node, reason string
	wait, force  bool
	dryRun       bool
	untilExit    bool
	deadline     time.Duration
}

// addDefaultNode returns args or, if --until-exit has none, the value of DRM_NODE. Kubernetes expands no variables in
// the command of a hook.
func (d *drainCommand) addDefaultNode(args []string) []string {
	if node := d.etcdSettings.env[envName("node")]; len(args) == 0 && d.untilExit && node != "" {
		return []string{node}
	}
	return args
}

var errDeadline = errors.New("the deadline has passed")

// run starts the drain and, with --wait, waits for it to complete.
func (d *drainCommand) run(ctx context.Context) error {
	if d.deadline > 0 {
		// Don't use a context deadline: it is propagated to etcd, which would end the watch slightly early.
		deadlineCtx, cancel := context.WithCancelCause(ctx)
		timer := time.AfterFunc(d.deadline, func() { cancel(errDeadline) })
		defer timer.Stop()
		defer cancel(nil)
		ctx = deadlineCtx
	}
	if err := checkNodeID(d.node); err != nil {
		return err
	}
	options := control.DrainOptions{
		Reason: d.reason, Force: d.force, DryRun: d.dryRun, UntilExit: d.untilExit, AwaitLocks: d.deadline > 0 && !d.force,
	}
	options.OwnEpoch, _ = strconv.ParseInt(parseEnv(d.process.env)["DRM_EPOCH"], 10, 64) // set only under drm exec
	started, err := d.control.Drain(ctx, d.node, options)
	switch {
	case errors.Is(err, control.ErrBound):
		return fmt.Errorf("%s can't be drained: of its %s, %d can't run on any other node:%s\n"+
			"Use --force to drain it anyway; those resources keep running there until another node can take them",
			d.node, terminal.Count(started.Held, "resource"), len(started.Bound), summarizeByReason(started.Bound))
	case err != nil:
		return suggestForce(err)
	}
	d.warnOfDiscards(started.Discards)
	if d.dryRun || !d.wait {
		d.warnOfOthers(started.Others)
	}
	switch {
	case d.dryRun:
		return d.printPlan(started)
	case !d.wait:
		_, err := fmt.Fprintf(d.stdout, "%s is being drained of %s; to wait for it, run the same command without --wait=false\n",
			d.node, terminal.Count(started.Moving, "resource"))
		if len(started.Bound) > 0 {
			d.warn(fmt.Sprintf("%d of its %s can't move until another node can take them:%s",
				len(started.Bound), terminal.Count(started.Held, "resource"), summarizeByReason(started.Bound)))
		}
		return err
	}
	return d.awaitCompletion(ctx, started)
}

// warnOfDiscards names the feeds that may lose their buffered messages, and the remedy, on standard error.
func (d *drainCommand) warnOfDiscards(feeds []control.BlockedFeed) {
	if len(feeds) == 0 {
		return
	}
	verb, remedy := "discards", "Unless the server replays those messages, backfill them from the gap event that each sink gets once it works"
	if d.dryRun {
		verb, remedy = "would discard", "To keep those messages, repair the sinks and wait until drm get no longer shows sink_blocked"
	}
	d.warn(fmt.Sprintf("the drain %s the buffered messages of %s whose sink is blocked, unless it accepts them within --drain-timeout:", verb, terminal.Count(len(feeds), "feed")))
	for _, feed := range feeds {
		fmt.Fprintf(d.stderr, "  %s: %s\n", feed.Key, terminal.Sanitize(feed.Error))
	}
	fmt.Fprintln(d.stderr, remedy)
}

// warnOfOthers names what the drain leaves on the node's machine, on standard error.
func (d *drainCommand) warnOfOthers(others []control.Occupant) {
	if len(others) > 0 {
		d.warn("a reboot of " + d.node + " would also stop these:")
	}
	for _, o := range others {
		fmt.Fprintf(d.stderr, "  %s\n", terminal.Sanitize(o.Key()+": "+o.Detail))
	}
}

// printPlan prints where a drain would move the resources, and which of them can't move.
func (d *drainCommand) printPlan(plan *control.Drain) error {
	msg := fmt.Sprintf("%s would be drained of %s", d.node, terminal.Count(plan.Moving, "resource"))
	separator := ":"
	for _, node := range slices.Sorted(maps.Keys(plan.To)) {
		msg += fmt.Sprintf("%s %d to %s", separator, plan.To[node], node)
		separator = ","
	}
	if len(plan.Bound) > 0 {
		msg += fmt.Sprintf("\nThe drain needs --force, because %d can't run on any other node:%s", len(plan.Bound), summarizeByReason(plan.Bound))
	}
	_, err := fmt.Fprintln(d.stdout, msg)
	return err
}

// awaitCompletion shows the drain's progress on standard error until the drain completes or ctx ends.
func (d *drainCommand) awaitCompletion(ctx context.Context, started *control.Drain) error {
	screen, lastProgress := terminal.NewScreen(d.stderr), ""
	screen.Footer = func() []string { return []string{lastProgress} }
	progress, err := d.control.AwaitDrain(ctx, started, func(p *control.DrainProgress) {
		text := terminal.Sanitize(p.String())
		if text != lastProgress && !screen.IsTerminal() {
			screen.Print("%s", text)
		}
		lastProgress = text
		screen.Refresh()
	})
	screen.DetachFooter()
	d.warnOfOthers(slices.DeleteFunc(started.Others, func(o control.Occupant) bool { return slices.Contains(progress.Awaited, o) }))
	switch {
	case err == nil:
		return d.printResult(progress)
	case ctx.Err() != nil:
		return d.reportIncomplete(ctx, progress, lastProgress)
	}
	return err
}

// summarizeByReason groups resources that no other node can take by reason. It returns one line for each reason, with a
// count and an example.
func summarizeByReason(bound []cluster.PendingInfo) string {
	count, example := map[string]int{}, map[string]cluster.PendingInfo{}
	for _, p := range slices.Backward(bound) {
		count[p.Reason]++
		example[p.Reason] = p
	}
	var lines strings.Builder
	for _, reason := range slices.Sorted(maps.Keys(count)) {
		fmt.Fprintf(&lines, "\n  %d %s, such as %s: %s", count[reason], reason, example[reason].Key, terminal.Sanitize(example[reason].Detail))
	}
	return lines.String()
}

// printResult prints where the resources of a completed drain have gone.
func (d *drainCommand) printResult(p *control.DrainProgress) error {
	msg := d.node + " is drained: it held no resource"
	if p.Total() > 0 {
		msg = fmt.Sprintf("%s is drained of %s: %s", d.node, terminal.Count(p.Total(), "resource"), p.DescribeDestinations())
	}
	if p.StillFailing > 0 {
		msg += fmt.Sprintf("; already failing before the drain: %d", p.StillFailing)
	}
	_, err := fmt.Fprintln(d.stdout, msg)
	return err
}

// reportIncomplete prints what remains after an interrupt or --deadline, and returns the error to exit with.
// The drain itself continues.
func (d *drainCommand) reportIncomplete(ctx context.Context, p *control.DrainProgress, lastProgress string) error {
	why := "interrupted"
	if errors.Is(context.Cause(ctx), errDeadline) {
		why = fmt.Sprintf("not done within %v", d.deadline)
	}
	rows := [][]string{{"LEFT", "WHY"}}
	for _, key := range slices.SortedFunc(maps.Keys(p.Left), cluster.Key.Compare) {
		rows = append(rows, []string{key.String(), p.Left[key]})
	}
	for _, o := range p.Awaited {
		rows = append(rows, []string{o.Key(), o.Detail})
	}
	if len(rows) > 1 {
		if _, err := d.stdout.Write(d.formatTable(rows)); err != nil {
			return err
		}
	}
	return fmt.Errorf("%s: %s\nThe drain continues: run the same command to see its progress, or drm uncordon %s to cancel it", why, lastProgress, d.node)
}
