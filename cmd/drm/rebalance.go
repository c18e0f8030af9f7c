package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/term"
)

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
				return exits(exitUsage, errors.New("nodes balance by themselves; give --dry-run to see what they would move"))
			}
			return o.do(o.rebalance)
		},
	}
	o.define(cmd.Flags())
	o.defineOutput(cmd.Flags())
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show it; required, as there is nothing else to do")
	return cmd
}

func (o *operator) rebalance(ctx context.Context) error {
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
		rows = append(rows, []string{share.Node, number(share.Weight), number(share.Load), number(share.After)})
	}
	if _, err := o.stdout.Write(o.table(rows)); err != nil {
		return err
	}
	if b.Waits != "" {
		fmt.Fprintf(o.stdout, "\nNothing moves now: %s.\n", b.Waits)
	}
	if len(off) > 0 {
		fmt.Fprintf(o.stdout, "\nBalancing is off (--balance off) on %s.\n", few(off))
	}
	if len(b.Moves) == 0 && len(off) > 0 {
		return nil
	}
	if len(b.Moves) == 0 {
		_, err := fmt.Fprintln(o.stdout, "\nNothing is to move: each node bears its part, or nearly.")
		return err
	}
	_, err = fmt.Fprintf(o.stdout, "\nTo move, %s:\n%s", term.Count(len(b.Moves), "resource"), o.table(moveRows(b.Moves)))
	return err
}

func moveRows(moves []cluster.Move) [][]string {
	rows := [][]string{{"RESOURCE", "WEIGHT", "FROM", "TO", "WHY"}}
	for _, m := range moves {
		rows = append(rows, []string{m.Key.String(), number(m.Weight), m.From, m.To, m.Why})
	}
	return rows
}
