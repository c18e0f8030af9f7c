package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
)

func newPause(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "pause KIND/ID...",
		Short: "Have nobody hold resources, until drm resume",
		Long: "Have nobody hold resources, until drm resume. What was kept for them stays: cursors, and the events that a webhook has still to\n" +
			"deliver. It sets \"paused\" in their specs, of which all else stays as it is written. If one fails, the others are done all the same.",
		Example: "  drm pause webhook/shop",
		Args:    cobra.MinimumNArgs(1),
		RunE:    o.eachKey(func(ctx context.Context, key cluster.Key) error { return o.setPaused(ctx, key, true) }),
	}
	o.define(cmd.Flags())
	return cmd
}

func newResume(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "resume KIND/ID...",
		Short: "Have resources held again that were paused",
		Args:  cobra.MinimumNArgs(1),
		RunE:  o.eachKey(func(ctx context.Context, key cluster.Key) error { return o.setPaused(ctx, key, false) }),
	}
	o.define(cmd.Flags())
	return cmd
}

func (o *operator) setPaused(ctx context.Context, key cluster.Key, paused bool) error {
	changed, err := o.control.SetPaused(ctx, key, paused)
	if err != nil {
		return o.suggestIfMissing(ctx, key, err)
	}
	said := map[bool]string{true: "is paused", false: "is resumed"}
	if !changed {
		said = map[bool]string{true: "was paused already", false: "was not paused already"}
	}
	_, err = fmt.Fprintln(o.stdout, key, said[paused])
	return err
}
