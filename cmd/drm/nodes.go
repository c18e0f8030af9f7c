package main

import (
	"cmp"
	"context"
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
		RunE: func(*cobra.Command, []string) error { return o.do(o.nodes) },
	}
	o.define(cmd.Flags())
	o.defineOutput(cmd.Flags())
	return cmd
}

func (o *operator) nodes(ctx context.Context) error {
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
			n.ID, n.State, strconv.Itoa(n.Held), load(n.Load, n.Capacity), number(n.Weight), n.Zone,
			n.Version, labels(n.Labels), n.Address, nodeReason(n),
		})
	}
	return o.print(nodes, rows)
}

// nodeReason says why a node holds less than its part.
func nodeReason(n control.Node) string {
	if n.Down == nil {
		return whySo(n.NodeInfo)
	}
	why := describeFate(n.Down)
	if c := whySo(n.NodeInfo); c != "" {
		why += "; cordoned: " + c
	}
	return why
}

// load is what a node bears, of how much it can.
func load(n int64, capacity *int64) string {
	if capacity == nil {
		return number(n)
	}
	return fmt.Sprintf("%d of %d", n, *capacity)
}

func labels(all map[string]string) string {
	p := pairs(all)
	return p.String()
}

// whySo says why a node is given less than its part.
func whySo(n cluster.NodeInfo) string {
	switch c := n.Cordon; {
	case c == nil && n.Ailing != nil:
		return fmt.Sprintf("%s (%s)", n.Ailing.Reason, ago(n.Ailing.Since))
	case c == nil:
		return ""
	case c.Since.IsZero():
		return c.Reason
	default:
		return fmt.Sprintf("%s (%s)", cmp.Or(c.Reason, "none given"), ago(c.Since))
	}
}

// ago says how long ago something was, as exactly as people want it.
func ago(t time.Time) string {
	d := max(time.Since(t), 0)
	switch {
	case d < time.Minute:
		return d.Round(time.Second).String() + " ago"
	case d < 48*time.Hour:
		return strings.TrimSuffix(d.Round(time.Minute).String(), "0s") + " ago"
	}
	return fmt.Sprintf("%d days ago", int(d.Hours())/24)
}

// describeFate says what became of the resources of a node that is down.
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
		text = ago(f.Since) + "; " + text
	}
	return text
}
