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
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/server"
)

func newNodes(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "nodes",
		Short: "List nodes with their state and load",
		Long: "List the nodes with their state and load. LOAD is the total weight of the resources that a node\n" +
			"holds or that are being moved to it. STATE is one of:\n" +
			"  ready      accepts resources\n" +
			"  ailing     resources fail on this node but run on others\n" +
			"  cordoned   gets no new resources\n" +
			"  draining   its resources are being moved to other nodes\n" +
			"  leaving    like draining, and then it exits\n" +
			"  gone       has exited, but its leases have not expired yet\n" +
			"  down       has exited and not returned; listed with where its resources went, until etcd\n" +
			"             compacts its history; drm history remembers it for a day\n" +
			"  absent     is not running, and will be cordoned when it starts",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error { return o.withEtcd(o.printNodes) },
	}
	o.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	return cmd
}

// printNodes prints all nodes, including those that are down or absent.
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
	if n.Cordon != nil {
		why += "; cordoned: " + restrictionReason(n.NodeInfo)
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
		return fmt.Sprintf("%s (%s)", cmp.Or(c.Reason, "no reason given"), formatAgo(c.Since))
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
		parts = append(parts, fmt.Sprintf("%d unassigned", f.Nowhere))
	}
	if f.Removed > 0 {
		parts = append(parts, fmt.Sprintf("%d removed", f.Removed))
	}
	text := "it held nothing"
	if f.Unknown {
		text = "what it held is unknown; see drm history"
	}
	if len(f.With) == 0 && f.Removed == 0 && f.Nowhere > 0 {
		parts = []string{"all unassigned"}
	}
	if parts != nil {
		text = "it held " + terminal.Count(f.Held, "resource") + ": " + strings.Join(parts, ", ")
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
		Short: "Stop assigning resources to a node",
		Long: "Stop assigning new resources to a node, until drm uncordon. The node keeps the resources that it\n" +
			"holds. Cordoning a draining node stops the drain. A cordon persists across restarts of the node.\n\n" +
			"Scheduled jobs under the node's name leave their runs to other machines, while there are any.",
		Example: "  drm cordon a --reason 'disk to be replaced'",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return o.withEtcd(func(ctx context.Context) error { return o.cordon(ctx, args[0], reason, force) })
		},
	}
	o.defineFlags(cmd.Flags())
	cmd.Flags().StringVar(&reason, "reason", "", "reason to record, shown by drm nodes")
	cmd.Flags().BoolVar(&force, "force", false, "cordon the node even if it is not running; takes effect when it starts")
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
		msg += ", and its drain is canceled"
	}
	if c.Held > 0 {
		msg += fmt.Sprintf(": it keeps the %s that it holds", terminal.Count(c.Held, "resource"))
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
		return fmt.Errorf("%w; use --force to mark it anyway, for when it starts", err)
	}
	return err
}

func newUncordon(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "uncordon NODE",
		Short: "Resume assigning resources to a node, and cancel its drain",
		Long: "Resume assigning resources to a cordoned or drained node. It immediately gets the pending resources\n" +
			"that it can run, and the rest of its share by rebalancing, within seconds. A drain in progress is\n" +
			"canceled, and the node keeps the resources that it still holds.",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return o.withEtcd(func(ctx context.Context) error { return o.uncordon(ctx, args[0]) })
		},
	}
	o.defineFlags(cmd.Flags())
	return cmd
}

// uncordon removes a node's cordon, and prints whether it had one.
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

func newRebalance(p process) *cobra.Command {
	var (
		o           = newOperator(p)
		credentials nodeCredentials // for reading crashes from the nodes' histories
		dryRun      bool
	)
	cmd := &cobra.Command{
		Use:   "rebalance --dry-run",
		Short: "Show the moves that would balance the load",
		Long: "Show which resources the nodes would move to balance the load, and why. A feed refuses a move that\n" +
			"would discard its messages. The list then gives its reason, and others move in its place if they can.\n\n" +
			"Nodes rebalance automatically, a limited number of resources at a time, once no node has joined or\n" +
			"left for a few seconds. A resource that has just moved stays for 30 s. An imbalance of up to 10 % or\n" +
			"two resources is tolerated, except just after a node has joined. A node in a crash loop gets nothing\n" +
			"until it has lasted 1 to 10 minutes; the command learns of that from the nodes' HTTP ports.",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if !dryRun {
				return withExitCode(exitUsage, errors.New("nodes rebalance automatically; use --dry-run to see the planned moves"))
			}
			return o.withEtcd(func(ctx context.Context) error { return o.printRebalance(ctx, &credentials) })
		},
	}
	o.defineFlags(cmd.Flags())
	credentials.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the planned moves; required, because nodes rebalance automatically")
	return cmd
}

// readBalance returns the moves that nodes would make. Only the nodes know of crash loops, so it asks them if there
// are any moves. If they can't be asked, it says so only at a terminal: a script needs no access to their ports.
func (o *operator) readBalance(ctx context.Context, credentials *nodeCredentials) (cluster.Balance, error) {
	s, err := o.control.Snapshot(ctx)
	if err != nil {
		return cluster.Balance{}, err
	}
	b := s.Balance()
	if len(b.Moves) == 0 {
		return b, nil
	}
	var nodes []cluster.Node
	for _, share := range b.Shares {
		n, _ := s.Node(share.Node) // only live nodes have shares
		nodes = append(nodes, n.Node)
	}
	var warnings []string
	caller, err := credentials.newCaller()
	if err != nil { // the plan needs no token
		warnings = append(warnings, err.Error())
		caller = server.NewCaller(credentials.Caller)
	}
	witnessed := server.ReadCrashHistory(ctx, caller, nodes)
	if witnessed.Began.IsZero() {
		warnings = append(warnings,
			"no node returned its history, so the list may include moves that wait for a node in a crash loop")
	}
	if terminal.File(o.stderr) != nil {
		o.warn(warnings...)
	}
	control.ApplyCrashLoops(&b, witnessed.ReplayCrashes(), time.Now())
	return b, o.control.MarkRefusedMoves(ctx, b.Moves)
}

// printRebalance prints each node's load before and after rebalancing, and the moves that nodes would make.
func (o *operator) printRebalance(ctx context.Context, credentials *nodeCredentials) error {
	b, err := o.readBalance(ctx, credentials)
	if err != nil {
		return err
	}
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
		fmt.Fprintf(o.stdout, "\nRebalancing is on hold: %s.\n", b.Waits)
	}
	if len(off) > 0 {
		fmt.Fprintf(o.stdout, "\nBalancing is off (--balance off) on %s.\n", summarizeNodes(off))
	}
	if len(b.Moves) == 0 && (len(off) > 0 || b.Waits != "") {
		return nil
	}
	if len(b.Moves) == 0 {
		_, err := fmt.Fprintln(o.stdout, "\nNo moves are planned: the load is balanced within the tolerance.")
		return err
	}
	_, err = fmt.Fprintf(o.stdout, "\nTo move, %s:\n%s", terminal.Count(len(b.Moves), "resource"), o.formatTable(moveRows(b.Moves)))
	return err
}

func moveRows(moves []cluster.Move) [][]string {
	rows := [][]string{{"RESOURCE", "WEIGHT", "FROM", "TO", "WHY"}}
	for _, m := range moves {
		rows = append(rows, []string{m.Key.String(), formatInt(m.Weight), m.From, m.To, m.Why})
	}
	return rows
}
