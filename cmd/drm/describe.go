package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/metrics/rates"
)

func newDescribe(p process) *cobra.Command {
	o := &nodeClient{operator: newOperator(p)}
	cmd := &cobra.Command{
		Use:   "describe KIND/ID",
		Short: "Show a resource's placement, spec, rates and history",
		Long: "Show the details of a resource: the output of drm explain, its spec with secrets masked, its message\n" +
			"rates, its recent history including errors, and its etcd keys.\n\n" +
			"Rates and history are fetched from nodes at their advertised addresses. If no node responds, the\n" +
			"rest is still shown.\n\n" +
			"For schedule/NAME, show the schedule's next time, processes and last 20 runs.",
		Example: "  drm describe webhook/shop\n  drm describe schedule/backup",
		Args:    cobra.ExactArgs(1),
		RunE:    o.forEachKey(o.dispatchKey(o.describe, o.describeSchedule, o.warnOfHidden)),
	}
	o.operator.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	o.nodeCredentials.defineFlags(cmd.Flags())
	return cmd
}

// description is the output of drm describe.
type description struct {
	*explanation
	Spec    json.RawMessage `json:"spec,omitempty"` // secrets are masked
	Rates   *rates.Rate     `json:"rates,omitempty"`
	History []history.Entry `json:"history,omitempty"`
	Keys    []keyInfo       `json:"keys"`
	Unknown []string        `json:"unknown,omitempty"` // reasons why parts are missing
}

// keyInfo describes one etcd key of a resource.
type keyInfo struct {
	Key   string          `json:"key"`
	Rev   int64           `json:"revision,string"`
	Lease cluster.LeaseID `json:"lease,omitempty"`
	Bytes int             `json:"bytes"`
}

// describe collects a resource's explanation, keys, rates and history, and prints them.
func (c *nodeClient) describe(ctx context.Context, key cluster.Key) error {
	s, err := c.control.Snapshot(ctx)
	if err != nil {
		return err
	}
	why, err := c.buildExplanation(ctx, s, key)
	if err != nil {
		return err
	}
	d := &description{explanation: why}
	if err := c.readKeys(ctx, key, d); err != nil {
		return err
	}
	if err := c.queryNodes(ctx, s, d); err != nil {
		return err
	}
	if c.output == "json" {
		return c.print(d, nil)
	}
	return d.print(c.process)
}

// readKeys adds the resource's etcd keys and its masked spec to d.
func (c *nodeClient) readKeys(ctx context.Context, key cluster.Key, d *description) error {
	records, err := c.control.StoredKeys(ctx, key)
	for _, r := range records {
		d.Keys = append(d.Keys, keyInfo{c.prefix + r.Path, r.Rev, r.Lease, len(r.Value)})
		if r.Path != cluster.ResourcePath(key) {
			continue
		}
		var unreadable error
		d.Spec, _, unreadable = mask.Spec(r.Value)
		if unreadable != nil {
			d.Unknown = append(d.Unknown, unreadable.Error())
		}
	}
	return err
}

// queryNodes adds the rates and history, which are not in etcd, to d. It calls the holder, or any live node if the
// holder is not available. Failed calls are recorded in d.Unknown.
func (c *nodeClient) queryNodes(ctx context.Context, s *cluster.Snapshot, d *description) error {
	caller, err := c.newCaller()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeouts.NodeCall.Duration())
	defer cancel()
	nodes := slices.DeleteFunc(control.LiveNodes(s), func(n cluster.Node) bool { return n.Address == "" })
	if len(nodes) == 0 {
		d.Unknown = append(d.Unknown, errNoHistory.Error())
		return nil
	}
	holder := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.ID == d.Holder })
	target := nodes[max(holder, 0)]
	if holder >= 0 && slices.Contains(kinds.Names(), d.Key.Kind) { // only built-in kinds have rates
		resp, err := caller.Rates(ctx, target, d.Key, "")
		if err != nil {
			d.Unknown = append(d.Unknown, err.Error())
		} else if len(resp.Resources) == 1 {
			d.Rates = &resp.Resources[0]
		}
	}
	resp, err := caller.History(ctx, target, url.Values{"resource": {d.Key.String()}})
	if err != nil {
		d.Unknown = append(d.Unknown, err.Error())
		return nil
	}
	d.History = resp.Entries
	return nil
}

// maxHistoryRows is the number of history entries that drm describe prints. drm history and the JSON output have all of
// them.
const maxHistoryRows = 12

// print writes the description as text, and the reasons for missing parts as warnings.
func (d *description) print(to process) error {
	if err := d.explanation.print(to); err != nil {
		return err
	}
	var out bytes.Buffer
	if d.Spec != nil {
		out.WriteString("\nSPEC\n")
		out.Write(scan.Indent(bytes.TrimSpace(d.Spec)))
		out.WriteString("\n")
	}
	if d.Rates != nil {
		rows := [][]string{{"MESSAGES/S", "DELIVERIES/S", "ERRORS/S", "BACKLOG", "LAST-MESSAGE"}, append(rateCells(*d.Rates), formatLastMessage(d.Rates.LastMessage))}
		fmt.Fprintf(&out, "\n%s", to.formatTable(rows))
	}
	if len(d.History) > 0 {
		rows := [][]string{{"TIME", "HAPPENED", "FROM", "TO", "GAP", "WHY"}}
		for _, e := range d.History[max(0, len(d.History)-maxHistoryRows):] {
			rows = append(rows, resourceHistoryRow(e))
		}
		fmt.Fprintf(&out, "\n%s", to.formatWrappedTable(rows))
	}
	rows := [][]string{{"KEY", "REVISION", "LEASE", "BYTES"}}
	for _, k := range d.Keys {
		lease := ""
		if k.Lease != 0 {
			lease = k.Lease.String()
		}
		rows = append(rows, []string{k.Key, formatInt(k.Rev), lease, strconv.Itoa(k.Bytes)})
	}
	fmt.Fprintf(&out, "\n%s", to.formatTable(rows))
	to.warn(d.Unknown...)
	_, err := to.stdout.Write(out.Bytes())
	return err
}

// resourceHistoryRow formats an entry of a single resource's history as a table row.
func resourceHistoryRow(e history.Entry) []string {
	row := []string{e.At.Local().Format(time.DateTime), e.What, e.Node, "", "", e.Why}
	if len(e.Moves) > 0 {
		m := e.Moves[len(e.Moves)-1]
		row[0], row[2], row[3], row[4] = e.TimeOf(m).Local().Format(time.DateTime), m.From, m.To, formatMoveGap(e, m)
	}
	return row
}

func newExplain(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "explain KIND/ID",
		Short: "Explain why a resource is on its node, or unassigned",
		Long: "Explain why a resource is on its node, or why it is unassigned. The command recomputes the nodes'\n" +
			"placement plan from the state in etcd, and shows for each node whether it could hold the resource.",
		Example: "  drm explain websocket/btc",
		Args:    cobra.ExactArgs(1),
		RunE:    o.forEachKey(o.explain),
	}
	o.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	return cmd
}

// explanation adds text formatting to control.Explanation.
type explanation struct{ *control.Explanation }

// explain prints the placement explanation of a resource, as text or JSON.
func (o *operator) explain(ctx context.Context, key cluster.Key) error {
	s, err := o.control.Snapshot(ctx)
	if err != nil {
		return err
	}
	all, err := o.buildExplanation(ctx, s, key)
	if err != nil {
		return err
	}
	if o.output == "json" {
		return o.print(all, nil)
	}
	return all.print(o.process)
}

// print writes the summary and the table of nodes.
func (e *explanation) print(to process) error {
	_, err := fmt.Fprintf(to.stdout, "%s\n%s", to.formatWrappedTable(e.summaryRows()), to.formatWrappedTable(e.verdictRows()))
	return err
}

// buildExplanation explains the placement of a resource in s. For an unknown resource, the error suggests a similar
// name.
func (o *operator) buildExplanation(ctx context.Context, s *cluster.Snapshot, key cluster.Key) (*explanation, error) {
	e, err := o.control.Explain(ctx, s, key)
	if errors.Is(err, cluster.ErrNoResource) {
		err = o.unknownResourceError(s, key)
	}
	return &explanation{e}, err
}

// summaryRows returns label and value rows for the resource's state, status and placement constraints.
func (e *explanation) summaryRows() [][]string {
	where := e.State
	if e.Holder != "" {
		where = fmt.Sprintf("%s, by %s since revision %d", e.State, e.Holder, e.Epoch)
	}
	rows := [][]string{{e.Key.String(), where}, {"phase", string(e.Phase)}, {"why", e.Why}}
	if c := e.Claim; c != nil && c.From != "" {
		origin := "handed off by " + c.From
		if c.Stopped != nil {
			origin += ", " + formatAgo(*c.Stopped)
		}
		rows = append(rows, []string{"moved", origin})
	}
	if p := e.Pending; p != nil {
		rows = append(rows, []string{"reason", p.Reason})
	}
	if e.Status != nil {
		rows = append(rows, statusRows(e.Status, e.ResourceInfo)...)
	} else if e.Error != "" {
		rows = append(rows, []string{"reason", e.Error})
	}
	if len(e.Requires) > 0 {
		rows = append(rows, []string{"requires", formatLabels(e.Requires)})
	}
	if len(e.Prefers) > 0 {
		rows = append(rows, []string{"prefers", formatLabels(e.Prefers)})
	}
	return append(rows, []string{"weight", formatInt(e.Weight)})
}

// statusRows returns label and value rows for a status that a holder has reported: the error, the attempts and the
// nodes tried.
func statusRows(n *control.Status, info cluster.ResourceInfo) [][]string {
	trouble := n.State + ": " + n.Trouble()
	if !n.Of(info) {
		trouble = "reported by " + n.Node + ": " + trouble
	}
	rows := [][]string{{"trouble", trouble}}
	if n.Attempts > 0 {
		tries := fmt.Sprintf("%d failed, since %s", n.Attempts, formatAgo(n.Since))
		if next := time.Until(n.NextTry); next > 0 {
			tries += fmt.Sprintf("; next retry in %s", next.Round(time.Second))
		}
		rows = append(rows, []string{"tries", tries})
	}
	if len(n.Tried) > 0 {
		rows = append(rows, []string{"tried on", strings.Join(n.Tried, ", ")})
	}
	return rows
}

// verdictRows returns a table that shows for each node whether it can hold the resource, and if not, why.
func (e *explanation) verdictRows() [][]string {
	rows := [][]string{{"NODE", "OTHER LOAD", "WEIGHT", "VERDICT"}}
	for _, n := range e.Nodes {
		verdict := "eligible"
		switch {
		case n.Holds && n.Fits:
			verdict = "holds it"
		case n.Holds:
			verdict = "holds it, but is no longer eligible: " + strings.Join(n.Against, "; ")
		case !n.Fits:
			verdict = strings.Join(n.Against, "; ")
		case n.Node == e.Target:
			verdict = "planned holder"
		}
		if n.Last && n.Fits {
			verdict += "; other nodes match more of its preferred labels"
		}
		rows = append(rows, []string{n.Node, formatLoad(n.Load, n.Capacity), formatInt(n.Weight), verdict})
	}
	return rows
}
