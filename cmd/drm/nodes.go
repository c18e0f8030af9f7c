package main

import (
	"cmp"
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
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/term"
)

func newNodes(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "nodes",
		Short: "Show the nodes and what they hold",
		Long: "Show the nodes and what they hold. LOAD is the sum of the weights of what a node holds and of what is on its way to it.\n" +
			"States: ready; ailing (resources fail here that run elsewhere); cordoned (it is given nothing); draining (what it holds\n" +
			"goes elsewhere); leaving (the same, and then it ends); gone (it has ended, its leases have not yet); down (it ended\n" +
			"and is not back: shown for an hour or more, with what became of its resources);\n" +
			"absent (it is not there, and cordoned for when it comes).",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return o.withEtcd(o.printNodes) },
	}
	o.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	return cmd
}

func (o *operator) printNodes(ctx context.Context) error {
	s, err := o.control.Snapshot(ctx)
	if err != nil {
		return err
	}
	nodes, err := o.control.Nodes(ctx, s)
	if err != nil {
		return err
	}
	rows := [][]string{{"NODE", "STATE", "HELD", "LOAD", "WEIGHT", "ZONE", "VERSION", "LABELS", "ADDRESS", "REASON"}}
	for _, n := range nodes {
		rows = append(rows, []string{
			n.ID, n.State, strconv.Itoa(n.Held), formatLoad(n.Load, n.Capacity), formatInt(n.Weight), n.Zone,
			n.Version, formatLabels(n.Labels), n.Address, nodeReason(n),
		})
	}
	return o.print(nodes, rows)
}

// nodeReason returns the REASON column of drm nodes: why a node is down, cordoned or ailing.
func nodeReason(n control.Node) string {
	if n.Down == nil {
		return restrictionReason(n.NodeInfo)
	}
	why := describeFate(n.Down)
	if c := restrictionReason(n.NodeInfo); c != "" {
		why += "; cordoned: " + c
	}
	return why
}

// formatLoad formats a node's load, and its capacity if it has one.
func formatLoad(n int64, capacity *int64) string {
	if capacity == nil {
		return formatInt(n)
	}
	return fmt.Sprintf("%d of %d", n, *capacity)
}

func formatLabels(all map[string]string) string {
	p := pairsFlag(all)
	return p.String()
}

// restrictionReason returns why and since when a node is cordoned or ailing, or "" if it is neither.
func restrictionReason(n cluster.NodeInfo) string {
	switch c := n.Cordon; {
	case c == nil && n.Ailing != nil:
		return fmt.Sprintf("%s (%s)", n.Ailing.Reason, formatAgo(n.Ailing.Since))
	case c == nil:
		return ""
	case c.Since.IsZero():
		return c.Reason
	default:
		return fmt.Sprintf("%s (%s)", cmp.Or(c.Reason, "none given"), formatAgo(c.Since))
	}
}

// formatAgo formats the time since t, rounded to seconds, minutes or days depending on its length.
func formatAgo(t time.Time) string {
	d := max(time.Since(t), 0)
	switch {
	case d < time.Minute:
		return d.Round(time.Second).String() + " ago"
	case d < 48*time.Hour:
		return strings.TrimSuffix(d.Round(time.Minute).String(), "0s") + " ago"
	}
	return fmt.Sprintf("%d days ago", int(d.Hours())/24)
}

// describeFate describes where the resources of a down node are now.
func describeFate(f *control.Fate) string {
	var parts []string
	for _, node := range slices.Sorted(maps.Keys(f.With)) {
		parts = append(parts, fmt.Sprintf("%d on %s", f.With[node], node))
	}
	if f.Nowhere > 0 {
		parts = append(parts, fmt.Sprintf("%d on no node", f.Nowhere))
	}
	if f.Removed > 0 {
		parts = append(parts, fmt.Sprintf("%d removed", f.Removed))
	}
	text := "it held nothing"
	if len(f.With) == 0 && f.Removed == 0 && f.Nowhere > 0 {
		parts = []string{"nobody has them"}
	}
	if parts != nil {
		text = "it held " + term.Count(f.Held, "resource") + ": " + strings.Join(parts, ", ")
	}
	if !f.Since.IsZero() {
		text = formatAgo(f.Since) + "; " + text
	}
	return text
}

func newCordon(p process) *cobra.Command {
	var (
		o      = newOperator(p)
		reason string
		force  bool
	)
	cmd := &cobra.Command{
		Use:   "cordon NODE",
		Short: "Give a node nothing more; what it holds stays with it",
		Long: "Give a node nothing more, until drm uncordon; what it holds stays with it. A node that is being drained keeps\n" +
			"what is still there. The cordon outlives restarts of the node.",
		Example: "  drm cordon a --reason 'disk to be replaced'",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return o.withEtcd(func(ctx context.Context) error { return o.cordon(ctx, args[0], reason, force) })
		},
	}
	o.defineFlags(cmd.Flags())
	cmd.Flags().StringVar(&reason, "reason", "", "why, for people to see")
	cmd.Flags().BoolVar(&force, "force", false, "also a node that is not there, for when it comes")
	return cmd
}

// cordon cordons a node and prints how many resources stay on it.
func (o *operator) cordon(ctx context.Context, node, reason string, force bool) error {
	if err := checkNodeID(node); err != nil {
		return err
	}
	c, err := o.control.Cordon(ctx, node, reason, force)
	if err != nil {
		return suggestForce(err)
	}
	msg := fmt.Sprintf("%s is cordoned", node)
	if c.Before != nil && c.Before.Drain {
		msg += ", and its drain ended"
	}
	if c.Held > 0 {
		msg += fmt.Sprintf(": it keeps the %s that it holds", term.Count(c.Held, "resource"))
	}
	_, err = fmt.Fprintln(o.stdout, msg)
	return err
}

// checkNodeID returns a usage error if node is not a valid node ID.
func checkNodeID(node string) error {
	if err := cluster.CheckID(node); err != nil {
		return withExitCode(exitUsage, fmt.Errorf("node: %w", err))
	}
	return nil
}

// suggestForce adds a hint about --force to an error about an unknown node.
func suggestForce(err error) error {
	if _, unknown := errors.AsType[*control.UnknownNodeError](err); unknown {
		return fmt.Errorf("%w; --force marks it all the same, for when it comes", err)
	}
	return err
}

func newUncordon(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "uncordon NODE",
		Short: "Let a node take its part again; ends a drain too",
		Long: "Let a node take its part again. It is given what waits for a node like it at once, and its part of the rest by\n" +
			"balancing, within some seconds. A drain that is under way ends: what the node still holds stays.",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return o.withEtcd(func(ctx context.Context) error { return o.uncordon(ctx, args[0]) })
		},
	}
	o.defineFlags(cmd.Flags())
	return cmd
}

func (o *operator) uncordon(ctx context.Context, node string) error {
	c, err := o.control.Uncordon(ctx, node)
	if err != nil {
		return err
	}
	msg := "is uncordoned"
	if c.Before == nil {
		msg = "was not cordoned"
	}
	_, err = fmt.Fprintln(o.stdout, node, msg)
	return err
}

func newDrain(p process) *cobra.Command {
	d := &drainCommand{operator: newOperator(p)}
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move everything from a node to others, and give it nothing more",
		Long: "Move everything from a node to others, and give it nothing more until drm uncordon. The node lives on; what nobody else\n" +
			"can take runs on there until somebody can.\n\n" +
			"The command returns once all is done: the node has said that it asks for nothing more and holds no claim, each\n" +
			"resource that it held is claimed by another live node (or was removed), and for 2 s their new holders have renewed their\n" +
			"leases and noted no trouble with them. What was in trouble before need not be well. Interrupting it, or its deadline, doesn't\n" +
			"end the drain; to see how it goes on, give the same command again.",
		Example: "  drm drain a --reason 'new kernel' --deadline 5m && ssh a reboot",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if d.deadline < 0 {
				return withExitCode(exitUsage, fmt.Errorf("--deadline is %v; it must not be negative", d.deadline))
			}
			d.node = args[0]
			return d.withEtcd(d.run)
		},
	}
	f := cmd.Flags()
	d.defineFlags(f)
	f.StringVar(&d.reason, "reason", "", "why, for people to see")
	f.BoolVar(&d.wait, "wait", true, "return when all is done; else at once")
	f.DurationVar(&d.deadline, "deadline", 0, "how long to wait at most; what is left then is printed, and the code is 1 (default: no limit)")
	f.BoolVar(&d.force, "force", false, "also when some of what it holds can go nowhere else, or the node is not there")
	return cmd
}

// drainCommand holds the flags and the argument of drm drain.
type drainCommand struct {
	*operator
	node, reason string
	wait, force  bool
	deadline     time.Duration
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
	started, err := d.control.Drain(ctx, d.node, control.DrainOptions{Reason: d.reason, Force: d.force})
	switch {
	case errors.Is(err, control.ErrBound):
		return fmt.Errorf("%s can't be drained: of the %s that it holds, %d can go nowhere else:%s\n"+
			"--force drains it all the same: these run on there until another node can take them",
			d.node, term.Count(started.Held, "resource"), len(started.Bound), summarizeByReason(started.Bound))
	case err != nil:
		return suggestForce(err)
	case !d.wait:
		_, err := fmt.Fprintf(d.stdout, "%s is being drained of %s; the same command without --wait=false waits for it\n",
			d.node, term.Count(started.Held, "resource"))
		return err
	}
	return d.awaitCompletion(ctx, started)
}

// awaitCompletion shows the drain's progress on standard error until the drain completes or ctx ends.
func (d *drainCommand) awaitCompletion(ctx context.Context, started *control.Drain) error {
	screen, lastProgress := term.NewScreen(d.stderr), ""
	screen.Footer = func() []string { return []string{lastProgress} }
	progress, err := d.control.AwaitDrain(ctx, started, func(p *control.DrainProgress) {
		text := term.Plain(p.String())
		if text != lastProgress && !screen.IsTerminal() {
			screen.Print("%s", text)
		}
		lastProgress = text
		screen.Refresh()
	})
	screen.Leave()
	switch {
	case err == nil:
		return d.printResult(progress)
	case ctx.Err() != nil:
		return d.reportIncomplete(ctx, progress.Left, lastProgress)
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
		fmt.Fprintf(&lines, "\n  %d %s, such as %s: %s", count[reason], reason, example[reason].Key, term.Plain(example[reason].Detail))
	}
	return lines.String()
}

// printResult prints where the resources of a completed drain have gone.
func (d *drainCommand) printResult(p *control.DrainProgress) error {
	msg := d.node + " is drained: it held nothing"
	if p.Total() > 0 {
		msg = fmt.Sprintf("%s is drained of %s: %s", d.node, term.Count(p.Total(), "resource"), p.Elsewhere())
	}
	if p.Ill > 0 {
		msg += fmt.Sprintf("; in trouble as before: %d", p.Ill)
	}
	_, err := fmt.Fprintln(d.stdout, msg)
	return err
}

// reportIncomplete prints the remaining resources after an interrupt or --deadline, and returns the error to exit with.
// The drain itself continues.
func (d *drainCommand) reportIncomplete(ctx context.Context, left map[cluster.Key]string, lastProgress string) error {
	why := "interrupted"
	if errors.Is(context.Cause(ctx), errDeadline) {
		why = fmt.Sprintf("not done within %v", d.deadline)
	}
	rows := [][]string{{"LEFT", "WHY"}}
	for _, key := range slices.SortedFunc(maps.Keys(left), cluster.Key.Compare) {
		rows = append(rows, []string{key.String(), left[key]})
	}
	if len(rows) > 1 {
		if _, err := d.stdout.Write(d.formatTable(rows)); err != nil {
			return err
		}
	}
	return fmt.Errorf("%s: %s\nThe drain goes on: give the same command to see how, or drm uncordon %s to end it", why, lastProgress, d.node)
}

func newRebalance(p process) *cobra.Command {
	var (
		o      = newOperator(p)
		dryRun bool
	)
	cmd := &cobra.Command{
		Use:   "rebalance --dry-run",
		Short: "Show what nodes would move for each to bear its part, and why",
		Long: "Show what nodes would move for each to bear its part, and why. They do so by themselves, a limited number at a\n" +
			"time, once no node has come or gone for some seconds; a resource that has just moved stays for 30 s.\n" +
			"An imbalance of up to 10 % or two resources is tolerated, except just after a node has joined.",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if !dryRun {
				return withExitCode(exitUsage, errors.New("nodes balance by themselves; give --dry-run to see what they would move"))
			}
			return o.withEtcd(o.printRebalance)
		},
	}
	o.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show it; required, as there is nothing else to do")
	return cmd
}

// printRebalance prints each node's load before and after rebalancing, and the moves that nodes would make.
func (o *operator) printRebalance(ctx context.Context) error {
	s, err := o.control.Snapshot(ctx)
	if err != nil {
		return err
	}
	b := s.Balance()
	if o.output == "json" {
		return o.print(b, nil)
	}
	rows := [][]string{{"NODE", "WEIGHT", "LOAD", "AFTER"}}
	var off []string
	for _, share := range b.Shares {
		if share.NoBalance {
			off = append(off, share.Node)
		}
		rows = append(rows, []string{share.Node, formatInt(share.Weight), formatInt(share.Load), formatInt(share.After)})
	}
	if _, err := o.stdout.Write(o.formatTable(rows)); err != nil {
		return err
	}
	if b.Waits != "" {
		fmt.Fprintf(o.stdout, "\nNothing moves now: %s.\n", b.Waits)
	}
	if len(off) > 0 {
		fmt.Fprintf(o.stdout, "\nBalancing is off (--balance off) on %s.\n", summarizeNodes(off))
	}
	if len(b.Moves) == 0 && len(off) > 0 {
		return nil
	}
	if len(b.Moves) == 0 {
		_, err := fmt.Fprintln(o.stdout, "\nNothing is to move: each node bears its part, or nearly.")
		return err
	}
	_, err = fmt.Fprintf(o.stdout, "\nTo move, %s:\n%s", term.Count(len(b.Moves), "resource"), o.formatTable(moveRows(b.Moves)))
	return err
}

func moveRows(moves []cluster.Move) [][]string {
	rows := [][]string{{"RESOURCE", "WEIGHT", "FROM", "TO", "WHY"}}
	for _, m := range moves {
		rows = append(rows, []string{m.Key.String(), formatInt(m.Weight), m.From, m.To, m.Why})
	}
	return rows
}
