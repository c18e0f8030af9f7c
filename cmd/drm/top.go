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
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/internal/server"
	"github.com/drm-cluster/drm/internal/term"
)

const (
	// topEvery is how often drm top looks anew.
	topEvery = 2 * time.Second
)

// top shows what goes through the cluster.
type top struct {
	sender
	once bool
	most int
}

func newTop(p process) *cobra.Command {
	o := &top{sender: sender{operator: newOperator(p)}}
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show what goes through: messages, deliveries and errors a second, and backlogs",
		Long: "Show what goes through, by node and by resource: messages that come in, deliveries that a sink or a receiver has taken, and\n" +
			"errors a second, the backlog of a webhook, and the last message. What has errors or a backlog comes first. Each node is\n" +
			"asked at the address that it published. On a terminal it goes on until Ctrl-C.",
		Example: "  drm top\n  drm top -1 -o json | jq '.[].total'",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return o.do(o.show) },
	}
	o.operator.define(cmd.Flags())
	o.defineOutput(cmd.Flags())
	o.credentials.define(cmd.Flags())
	cmd.Flags().BoolVarP(&o.once, "once", "1", false, "show it once, as it is done where the output is no terminal")
	cmd.Flags().IntVar(&o.most, "limit", 20, "how many resources to show")
	return cmd
}

// nodeLoad is what a node tells of its resources, or why it doesn't.
type nodeLoad struct {
	*rates.Told
	Node  string `json:"node"`
	Error string `json:"error,omitempty"`
}

func (o *top) show(ctx context.Context) error {
	live := !o.once && o.output != "json" && term.Terminal(o.stdout) != nil
	for {
		loads, err := o.ask(ctx)
		if err != nil {
			return err
		}
		if !live {
			return o.print(loads)
		}
		o.draw(loads)
		select {
		case <-time.After(topEvery):
		case <-ctx.Done():
			return nil
		}
	}
}

// ask asks all nodes at once.
func (o *top) ask(ctx context.Context) ([]nodeLoad, error) {
	s, err := o.control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	caller, err := o.caller()
	if err != nil {
		return nil, err
	}
	nodes := control.LiveNodes(s)
	loads := make([]nodeLoad, len(nodes))
	server.CallEach(ctx, nodes, func(ctx context.Context, i int, n cluster.Node) {
		told, err := caller.Rates(ctx, n, cluster.Key{}, "")
		if err != nil {
			loads[i] = nodeLoad{Node: n.ID, Error: term.Plain(err.Error())}
			return
		}
		loads[i] = nodeLoad{Node: n.ID, Told: told}
	})
	return loads, nil
}

// print writes the tables, or the JSON.
func (o *top) print(loads []nodeLoad) error {
	if o.output == "json" {
		return printJSON(o.stdout, loads)
	}
	_, err := o.stdout.Write(o.text(loads, o.most))
	return err
}

// text is both tables, with so many resources at most.
func (o *top) text(loads []nodeLoad, most int) []byte {
	tables := o.rows(loads, most)
	return fmt.Appendf(nil, "%s\n%s", o.table(tables[0]), o.table(tables[1]))
}

// draw writes over what the terminal shows. It is never empty in between, which would flicker.
func (o *top) draw(loads []nodeLoad) {
	most := o.most
	if size, err := unix.IoctlGetWinsize(int(term.Terminal(o.stdout).Fd()), unix.TIOCGWINSZ); err == nil && size.Row > 0 {
		const around = 6 // the time, two headers, what is between them, and the cursor
		most = max(1, int(size.Row)-around-len(loads)-1)
	}
	text := fmt.Sprintf("%s  drm top, every %v; Ctrl-C ends it\n\n%s", time.Now().Format(time.TimeOnly), topEvery, o.text(loads, most))
	fmt.Fprintf(term.Raw(o.stdout), "\x1b[H%s\x1b[J", strings.ReplaceAll(text, "\n", "\x1b[K\n"))
}

// rows are a table of nodes and one of the busiest resources.
func (o *top) rows(loads []nodeLoad, most int) [2][][]string {
	nodes := [][]string{{"NODE", "MESSAGES/S", "DELIVERIES/S", "ERRORS/S", "BACKLOG", "LAST-MESSAGE", "REASON"}}
	resources := [][]string{{"RESOURCE", "MESSAGES/S", "DELIVERIES/S", "ERRORS/S", "BACKLOG", "NODE", "LAST-MESSAGE"}}
	var total rates.Rate
	var all []rates.Rate
	holder := map[string]string{}
	for _, l := range loads {
		if l.Told == nil {
			nodes = append(nodes, []string{l.Node, "", "", "", "", "", l.Error})
			continue
		}
		nodes = append(nodes, append(append([]string{l.Node}, figuresOf(l.Total)...), formatLastMessage(l.Total.LastMessage), ""))
		total.Add(l.Total)
		for _, r := range l.Resources {
			all = append(all, r)
			holder[r.Resource] = l.Node
		}
	}
	if len(loads) > 1 {
		nodes = append(nodes, append(append([]string{"all"}, figuresOf(total)...), formatLastMessage(total.LastMessage), ""))
	}
	slices.SortFunc(all, rates.Busier)
	for _, r := range all[:min(len(all), most)] {
		resources = append(resources, append(append([]string{r.Resource}, figuresOf(r)...), holder[r.Resource], formatLastMessage(r.LastMessage)))
	}
	return [2][][]string{nodes, resources}
}

func figuresOf(r rates.Rate) []string {
	return []string{perSecond(r.Messages), perSecond(r.Deliveries), perSecond(r.Errors), strconv.Itoa(r.Backlog)}
}

func formatLastMessage(at time.Time) string {
	if at.IsZero() {
		return ""
	}
	return ago(at)
}

// perSecond is a rate for people: two decimals where there is less than one in a second, else one or none.
func perSecond(f float64) string {
	switch {
	case f >= 100:
		return strconv.FormatFloat(f, 'f', 0, 64)
	case f >= 1:
		return strconv.FormatFloat(f, 'f', 1, 64)
	}
	return strings.TrimSuffix(strconv.FormatFloat(f, 'f', 2, 64), ".00")
}
