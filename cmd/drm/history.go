package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/internal/node/server"
)

// historyCommand holds the state of one run of drm history.
type historyCommand struct {
	nodeClient
	caller *server.Caller
	query  url.Values // query parameters of the history request
	grid   terminal.Grid
}

func newHistory(p process) *cobra.Command {
	o := &historyCommand{operator: newOperator(p)}
	since, node, follow := timeFlag{text: "1h"}, "", false
	cmd := &cobra.Command{
		Use:   "history [KIND/ID | ENTRY]",
		Short: "Show recent moves and failovers, with their causes and gaps",
		Long: "Show the cluster's recent history, one entry per cause: how many resources were affected, which\n" +
			"nodes they moved between, and their median and longest gap (the time that no node ran them).\n" +
			"If those two are equal, the gap is shown once.\n\n" +
			"With KIND/ID, show the history of one resource. With an entry number, list all resources of that\n" +
			"entry. The history is fetched from any live node, so the nodes' --listen addresses must be\n" +
			"reachable.",
		Example: "  drm history --since 10m\n  drm history websocket/trades\n  drm history --node ams-1 -f",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			o.query = url.Values{"since": {since.text}, "node": {node}, "moves": {"0"}}
			entry := ""
			if len(args) == 1 {
				if _, err := strconv.ParseInt(args[0], 10, 64); err == nil {
					entry = args[0]
				} else if key, err := o.parseKey(args[0]); err != nil {
					return err
				} else {
					o.query.Set("resource", key.String())
					o.query.Set("moves", "1000")
				}
			}
			if o.output == "json" {
				o.query.Set("moves", "1000000")
			}
			return o.withEtcd(func(ctx context.Context) (err error) {
				o.caller, err = o.nodeCredentials.newCaller()
				if err != nil {
					return err
				}
				switch {
				case entry != "":
					return o.printEntry(ctx, entry)
				case follow:
					return o.followHistory(ctx)
				}
				return o.printHistory(ctx)
			})
		},
	}
	o.operator.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	o.nodeCredentials.defineFlags(cmd.Flags())
	since.define(cmd.Flags(), "since", "show entries since")
	cmd.Flags().StringVar(&node, "node", "", "show only entries about this node, including moves to and from it")
	_ = cmd.Flags().SetAnnotation("node", unboundFlag, []string{"DRM_NODE is the name of a node that is run"})
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "the same as --watch")
	defineWatchFlag(cmd.Flags(), &follow)
	_ = cmd.Flags().SetAnnotation("watch", unboundFlag, []string{"a DRM_WATCH that is set for drm get must not block history"})
	return cmd
}

var errNoHistory = errors.New("no live node serves HTTP, and only nodes store the history; start one with --listen")

// callAnyNode runs call against one live node after another, until one succeeds or rejects the request with a client
// error other than 404.
func (c *historyCommand) callAnyNode(ctx context.Context, call func(context.Context, cluster.Node) error) error {
	s, err := c.control.Snapshot(ctx)
	if err != nil {
		return err
	}
	err = errNoHistory
	for _, n := range control.LiveNodes(s) {
		if n.Address == "" {
			continue
		}
		timeoutCtx, cancel := context.WithTimeout(ctx, sendTimeout)
		err = call(timeoutCtx, n)
		cancel()
		refused := (*server.ResponseError)(nil)
		if err == nil || ctx.Err() != nil || errors.As(err, &refused) && refused.Status < http.StatusInternalServerError && refused.Status != http.StatusNotFound {
			return err
		}
	}
	return err
}

// fetchHistory returns the history that matches c.query, from the first node that responds.
func (c *historyCommand) fetchHistory(ctx context.Context) (resp *history.Result, err error) {
	err = c.callAnyNode(ctx, func(ctx context.Context, n cluster.Node) error {
		resp, err = c.caller.History(ctx, n, c.query)
		return err
	})
	return resp, err
}

// printHistory fetches and prints the matching entries.
func (c *historyCommand) printHistory(ctx context.Context) error {
	resp, err := c.fetchHistory(ctx)
	if err != nil {
		return err
	}
	if len(resp.Entries) == 0 {
		fmt.Fprintf(c.stderr, "drm: no matching entries; the history goes back to %s\n", resp.Began.Local().Format(time.DateTime))
	}
	return c.print(resp.Entries, c.rows(resp.Entries))
}

var historyHeader = []string{"TIME", "ENTRY", "WHAT", "RESOURCES", "GAP (MEDIAN, MAX)", "WHY"}

func (c *historyCommand) rows(entries []history.Entry) [][]string {
	rows := [][]string{historyHeader}
	for _, e := range entries {
		rows = append(rows, c.row(e))
	}
	return rows
}

// row formats an entry as a table row. If the query is for one resource, the row shows that resource's move.
func (c *historyCommand) row(e history.Entry) []string {
	at, moved := e.At, formatFlows(e)
	if c.query.Has("resource") && len(e.Moves) > 0 {
		at, moved = e.TimeOf(e.Moves[0]), formatMove(e.Moves[0])
	}
	if e.What == history.Alarm && !e.Until.IsZero() {
		e.Why += ", until " + e.Until.Local().Format(time.TimeOnly)
	}
	return []string{at.Local().Format(time.TimeOnly), strconv.FormatInt(e.ID, 10), strings.TrimSpace(e.Node + " " + e.What), moved, formatEntryGap(e), e.Why}
}

// formatEntryGap formats the median and the longest gap of an entry, and the number of unknown gaps.
func formatEntryGap(e history.Entry) string {
	var parts []string
	if e.Gap != nil {
		parts = slices.Compact([]string{formatGap(e, e.Gap.Middle), formatGap(e, e.Gap.Most)})
	}
	switch {
	case e.UnknownGaps > 0 && e.Gap == nil:
		return "unknown"
	case e.UnknownGaps > 0:
		parts = append(parts, fmt.Sprintf("%d unknown", e.UnknownGaps))
	}
	return strings.Join(parts, ", ")
}

// formatMoveGap formats the gap of one move of e.
func formatMoveGap(e history.Entry, m history.Move) string {
	switch {
	case m.GapUnknown:
		return "unknown"
	case m.Gap != nil:
		return formatGap(e, *m.Gap)
	}
	return ""
}

// formatGap formats a gap of e in milliseconds. It marks an upper bound.
func formatGap(e history.Entry, n int64) string {
	switch {
	case n == 0:
		return "<1ms"
	case e.HasBoundedGaps():
		return "≤" + (time.Duration(n) * time.Millisecond).String()
	}
	return (time.Duration(n) * time.Millisecond).String()
}

// formatFlows formats the number of resources in an entry and the nodes that they moved from and to.
func formatFlows(e history.Entry) string {
	if e.Count == 0 {
		return ""
	}
	var from, to []string
	for _, f := range e.Flows {
		from, to = append(from, cmp.Or(f.From, "nowhere")), append(to, cmp.Or(f.To, "nowhere"))
	}
	switch {
	case len(to) == 0:
		return strconv.Itoa(e.Outcome.Stayed)
	case e.Node != "" || slices.Equal(from, slices.Repeat([]string{"nowhere"}, len(from))):
		return fmt.Sprintf("%d → %s", e.Count, summarizeNodes(to))
	}
	return fmt.Sprintf("%d: %s → %s", e.Count, summarizeNodes(from), summarizeNodes(to))
}

// summarizeNodes lists the distinct names in nodes, or returns their count if there are more than three. It modifies
// nodes.
func summarizeNodes(nodes []string) string {
	slices.Sort(nodes)
	if nodes = slices.Compact(nodes); len(nodes) > 3 {
		return fmt.Sprintf("%d nodes", len(nodes))
	}
	return strings.Join(nodes, ", ")
}

// formatMove formats the source and target node of one move.
func formatMove(m history.Move) string {
	switch {
	case m.From == m.To:
		return "on " + cmp.Or(m.To, "no node")
	case m.From == "":
		return "→ " + m.To
	}
	return m.From + " → " + cmp.Or(m.To, "nowhere")
}

// printEntry prints the entry with the given ID and all of its moves.
func (c *historyCommand) printEntry(ctx context.Context, id string) error {
	var entry *history.Entry
	err := c.callAnyNode(ctx, func(ctx context.Context, n cluster.Node) (err error) {
		entry, err = c.caller.HistoryEntry(ctx, n, id)
		return err
	})
	if err != nil {
		return err
	}
	if c.output == "json" {
		return printJSON(c.stdout, entry)
	}
	if err := c.print(nil, c.rows([]history.Entry{*entry})); err != nil || entry.Count == 0 {
		return err
	}
	rows := [][]string{{"TIME", "RESOURCE", "FROM", "TO", "GAP"}}
	for _, m := range entry.Moves {
		rows = append(rows, []string{m.At.Local().Format(time.TimeOnly), m.Resource, m.From, m.To, formatMoveGap(*entry, m)})
	}
	fmt.Fprintln(c.stdout)
	return c.print(nil, rows)
}

// historyPollInterval is how often --follow polls. A new entry is printed once it has not grown for one interval.
const historyPollInterval = time.Second

// followHistory prints the existing entries, and then polls for new ones until ctx ends. An entry that changes is
// printed again.
func (c *historyCommand) followHistory(ctx context.Context) error {
	type rowID struct{ entry, repeat int64 } // the history of one resource can repeat an entry
	last, shown := map[rowID]int{}, map[rowID]string{}
	for first := true; ; first = false {
		resp, err := c.fetchHistory(ctx)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // an interrupt is the normal way to stop
		}
		if err != nil && first {
			return err
		}
		var rows [][]string
		if first {
			rows = append(rows, historyHeader)
		}
		var entries []history.Entry
		if err == nil {
			entries = resp.Entries
			c.query.Set("since", "10m")
		}
		repeats := map[int64]int64{}
		for _, e := range entries {
			repeats[e.ID]++
			id, row := rowID{e.ID, repeats[e.ID]}, c.row(e)
			line := strings.Join(row, " ")
			if count, seen := last[id]; (first || seen && count == e.Count) && shown[id] != line {
				shown[id] = line
				rows = append(rows, row)
				if c.output == "json" {
					if err := json.NewEncoder(c.stdout).Encode(e); err != nil {
						return err
					}
				}
			}
			last[id] = e.Count
		}
		if c.output != "json" && len(rows) > 0 {
			if _, err := c.stdout.Write(c.grid.Format(rows, terminal.Width(c.stdout))); err != nil {
				return err
			}
		}
		_ = times.Sleep(ctx, historyPollInterval) // the next iteration checks ctx
	}
}
