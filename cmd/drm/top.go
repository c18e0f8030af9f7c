package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/metrics/rates"
)

const (
	// topInterval is how often drm top refreshes.
	topInterval = 2 * time.Second
)

// topCommand holds the flags of drm top.
type topCommand struct {
	nodeClient
	once  bool
	limit limitFlag
}

func newTop(p process) *cobra.Command {
	o := &topCommand{operator: newOperator(p)}
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show message, delivery and error rates, and backlogs",
		Long: "Show rates per second for each node and resource: incoming messages, deliveries that a sink or\n" +
			"receiver has accepted, and errors. Also show each webhook's backlog and the time of the last\n" +
			"message. Resources with errors or a backlog come first.\n\n" +
			"The figures are fetched from each node at its advertised address. On a terminal, the display\n" +
			"refreshes until Ctrl-C.",
		Example: "  drm top\n  drm top -1 -o json | jq '.[].total'",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return o.withEtcd(o.run) },
	}
	o.operator.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	o.nodeCredentials.defineFlags(cmd.Flags())
	cmd.Flags().BoolVarP(&o.once, "once", "1", false, "print once and exit; implied if the output is not a terminal")
	o.limit.define(cmd.Flags(), 20, "resources in the table (0 shows only nodes)")
	return cmd
}

// nodeRates holds the rates that a node reported, or the error of the request.
type nodeRates struct {
	*rates.Report
	Node  string `json:"node"`
	Error string `json:"error,omitempty"`
}

// run prints the rates once or, on a terminal, redraws them until ctx ends.
func (c *topCommand) run(ctx context.Context) error {
	if c.limit.wasZero { // shows only nodes, and not all resources as in other commands
		c.limit.n = 0
	}
	live := !c.once && c.output != "json" && terminal.File(c.stdout) != nil
	for {
		loads, err := c.fetchRates(ctx)
		if err != nil {
			return err
		}
		if !live {
			return c.printRates(loads)
		}
		c.redraw(loads)
		select {
		case <-time.After(topInterval):
		case <-ctx.Done():
			return nil
		}
	}
}

// fetchRates requests the rates from all live nodes concurrently.
func (c *topCommand) fetchRates(ctx context.Context) ([]nodeRates, error) {
	s, err := c.control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	caller, err := c.newCaller()
	if err != nil {
		return nil, err
	}
	nodes := control.LiveNodes(s)
	loads := make([]nodeRates, len(nodes))
	server.CallEach(ctx, nodes, func(ctx context.Context, i int, n cluster.Node) {
		resp, err := caller.NodeRates(ctx, n, c.limit.n)
		if err != nil {
			loads[i] = nodeRates{Node: n.ID, Error: terminal.Sanitize(err.Error())}
			return
		}
		loads[i] = nodeRates{Node: n.ID, Report: resp}
	})
	return loads, nil
}

// printRates writes the rates as JSON or as tables.
func (c *topCommand) printRates(loads []nodeRates) error {
	if c.output == "json" {
		return printJSON(c.stdout, loads)
	}
	_, err := c.stdout.Write(c.formatTables(loads, c.limit.n))
	return err
}

// formatTables returns the table of nodes and the table of at most maxRows resources.
func (c *topCommand) formatTables(loads []nodeRates, maxRows int) []byte {
	tables := c.rows(loads, maxRows)
	return fmt.Appendf(nil, "%s\n%s", c.formatTable(tables[0]), c.formatTable(tables[1]))
}

// redraw overwrites the terminal's content in place. Clearing the screen first would flicker.
func (c *topCommand) redraw(loads []nodeRates) {
	maxRows := c.limit.n
	if size, err := unix.IoctlGetWinsize(int(terminal.File(c.stdout).Fd()), unix.TIOCGWINSZ); err == nil && size.Row > 0 {
		const reservedLines = 6 // title, two headers, two blank lines and the cursor
		maxRows = max(1, int(size.Row)-reservedLines-len(loads)-1)
	}
	alarm := c.control.Alarm() // the redraw overwrites the warning
	if alarm != "" {
		alarm = "etcd has raised the alarm " + alarm + "; see drm doctor"
	}
	text := fmt.Sprintf("%s  drm top, every %v; press Ctrl-C to quit\n%s\n%s", time.Now().Format(time.TimeOnly), topInterval, alarm, c.formatTables(loads, maxRows))
	fmt.Fprintf(terminal.Raw(c.stdout), "\x1b[H%s\x1b[J", strings.ReplaceAll(text, "\n", "\x1b[K\n"))
}

// rows returns the rows of the node table and of the table of the maxRows busiest resources.
func (c *topCommand) rows(loads []nodeRates, maxRows int) [2][][]string {
	nodes := [][]string{{"NODE", "MESSAGES/S", "DELIVERIES/S", "ERRORS/S", "BACKLOG", "LAST-MESSAGE", "REASON"}}
	resources := [][]string{{"RESOURCE", "MESSAGES/S", "DELIVERIES/S", "ERRORS/S", "BACKLOG", "NODE", "LAST-MESSAGE"}}
	var total rates.Rate
	var all []rates.Rate
	holder := map[string]string{}
	for _, l := range loads {
		if l.Report == nil {
			nodes = append(nodes, []string{l.Node, "", "", "", "", "", l.Error})
			continue
		}
		nodes = append(nodes, append(append([]string{l.Node}, rateCells(l.Total)...), formatLastMessage(l.Total.LastMessage), ""))
		total.Add(l.Total)
		for _, r := range l.Resources {
			all = append(all, r)
			holder[r.Resource] = l.Node
		}
	}
	if len(loads) > 1 {
		nodes = append(nodes, append(append([]string{"all"}, rateCells(total)...), formatLastMessage(total.LastMessage), ""))
	}
	slices.SortFunc(all, rates.CompareActivity)
	for _, r := range all[:min(len(all), maxRows)] {
		resources = append(resources, append(append([]string{r.Resource}, rateCells(r)...), holder[r.Resource], formatLastMessage(r.LastMessage)))
	}
	return [2][][]string{nodes, resources}
}

// rateCells returns the cells MESSAGES/S, DELIVERIES/S, ERRORS/S and BACKLOG.
func rateCells(r rates.Rate) []string {
	return []string{formatRate(r.Messages), formatRate(r.Deliveries), formatRate(r.Errors), strconv.Itoa(r.Backlog)}
}

func formatLastMessage(at time.Time) string {
	if at.IsZero() {
		return ""
	}
	return formatAgo(at)
}

// formatRate formats a rate with two decimals below 1, one below 100, and none from there on.
func formatRate(f float64) string {
	switch {
	case f >= 100:
		return strconv.FormatFloat(f, 'f', 0, 64)
	case f >= 1:
		return strconv.FormatFloat(f, 'f', 1, 64)
	}
	return strings.TrimSuffix(strconv.FormatFloat(f, 'f', 2, 64), ".00")
}
