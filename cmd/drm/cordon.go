package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/term"
)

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
			return o.do(func(ctx context.Context) error { return o.cordon(ctx, args[0], reason, force) })
		},
	}
	o.define(cmd.Flags())
	cmd.Flags().StringVar(&reason, "reason", "", "why, for people to see")
	cmd.Flags().BoolVar(&force, "force", false, "also a node that is not there, for when it comes")
	return cmd
}

func (o *operator) cordon(ctx context.Context, node, reason string, force bool) error {
	if err := checkNodeID(node); err != nil {
		return err
	}
	c, err := o.control.Cordon(ctx, node, reason, force)
	if err != nil {
		return suggestForce(err)
	}
	said := fmt.Sprintf("%s is cordoned", node)
	if c.Before != nil && c.Before.Drain {
		said += ", and its drain ended"
	}
	if c.Held > 0 {
		said += fmt.Sprintf(": it keeps the %s that it holds", term.Count(c.Held, "resource"))
	}
	_, err = fmt.Fprintln(o.stdout, said)
	return err
}

func checkNodeID(node string) error {
	if err := cluster.CheckID(node); err != nil {
		return exits(exitUsage, fmt.Errorf("node: %w", err))
	}
	return nil
}

// suggestForce adds to the error about an unknown node how to mark that node all the same.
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
			return o.do(func(ctx context.Context) error { return o.uncordon(ctx, args[0]) })
		},
	}
	o.define(cmd.Flags())
	return cmd
}

func (o *operator) uncordon(ctx context.Context, node string) error {
	c, err := o.control.Uncordon(ctx, node)
	if err != nil {
		return err
	}
	said := "is uncordoned"
	if c.Before == nil {
		said = "was not cordoned"
	}
	_, err = fmt.Fprintln(o.stdout, node, said)
	return err
}
