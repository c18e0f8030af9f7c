package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

func newExplain(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "explain KIND/ID",
		Short: "Say why a resource is where it is, or why it is nowhere",
		Long: "Say why a resource is where it is, or why it is nowhere: the plan that all nodes make, made again from what is in etcd,\n" +
			"with what speaks against each node.",
		Example: "  drm explain websocket/btc",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := o.keyOf(args[0])
			if err != nil {
				return err
			}
			return o.do(func(ctx context.Context) error { return o.explain(ctx, key) })
		},
	}
	o.define(cmd.Flags())
	o.defineOutput(cmd.Flags())
	return cmd
}

// explained prints a control.Explanation.
type explained struct{ *control.Explanation }

func (o *operator) explain(ctx context.Context, key cluster.Key) error {
	s, err := o.control.Snapshot(ctx)
	if err != nil {
		return err
	}
	all, err := o.explanation(ctx, s, key)
	if err != nil {
		return err
	}
	if o.output == "json" {
		return o.print(all, nil)
	}
	return all.write(o.process)
}

// write prints it for people.
func (e *explained) write(to process) error {
	_, err := fmt.Fprintf(to.stdout, "%s\n%s", to.prose(e.facts()), to.prose(e.verdicts()))
	return err
}

// explanation brings together all that can be said of a resource.
func (o *operator) explanation(ctx context.Context, s *cluster.Snapshot, key cluster.Key) (*explained, error) {
	e, err := o.control.Explain(ctx, s, key)
	if errors.Is(err, cluster.ErrNoResource) {
		err = o.unknownResource(s, key)
	}
	return &explained{e}, err
}

// facts are what is known of the resource, a line each.
func (e *explained) facts() [][]string {
	where := e.State
	if e.Holder != "" {
		where = fmt.Sprintf("%s, by %s since revision %d", e.State, e.Holder, e.Epoch)
	}
	rows := [][]string{{e.Key.String(), where}, {"phase", string(e.Phase)}, {"why", e.Why}}
	if c := e.Claim; c != nil && c.From != "" {
		came := "handed off by " + c.From
		if c.Stopped != nil {
			came += ", " + ago(*c.Stopped)
		}
		rows = append(rows, []string{"came", came})
	}
	if p := e.Pending; p != nil {
		rows = append(rows, []string{"reason", p.Reason})
	}
	if e.Status != nil {
		rows = append(rows, statusFacts(e.Status, e.ResourceInfo)...)
	}
	if len(e.Requires) > 0 {
		rows = append(rows, []string{"requires", labels(e.Requires)})
	}
	if len(e.Prefers) > 0 {
		rows = append(rows, []string{"prefers", labels(e.Prefers)})
	}
	return append(rows, []string{"weight", number(e.Weight)})
}

// statusFacts are what a holder has noted, a line each.
func statusFacts(n *control.Status, info cluster.ResourceInfo) [][]string {
	trouble := n.State + ": " + n.Trouble()
	if !n.Of(info) {
		trouble = "noted by " + n.Node + ": " + trouble
	}
	rows := [][]string{{"trouble", trouble}}
	if n.Attempts > 0 {
		tries := fmt.Sprintf("%d in vain, since %s", n.Attempts, ago(n.Since))
		if next := time.Until(n.NextTry); next > 0 {
			tries += fmt.Sprintf("; the next in %s", next.Round(time.Second))
		}
		rows = append(rows, []string{"tries", tries})
	}
	if len(n.Tried) > 0 {
		rows = append(rows, []string{"tried on", strings.Join(n.Tried, ", ")})
	}
	return rows
}

// verdicts are what can be said of each node.
func (e *explained) verdicts() [][]string {
	rows := [][]string{{"NODE", "LOAD BESIDE IT", "WEIGHT", "VERDICT"}}
	for _, n := range e.Nodes {
		verdict := "could have it"
		switch {
		case n.Holds && n.Fits:
			verdict = "holds it"
		case n.Holds:
			verdict = "holds it; would not be given it: " + strings.Join(n.Against, "; ")
		case !n.Fits:
			verdict = strings.Join(n.Against, "; ")
		case n.Node == e.Target:
			verdict = "is to have it"
		}
		if n.Last && n.Fits {
			verdict += "; others have more of what it prefers"
		}
		rows = append(rows, []string{n.Node, load(n.Load, n.Capacity), number(n.Weight), verdict})
	}
	return rows
}
