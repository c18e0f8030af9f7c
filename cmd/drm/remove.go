package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
)

func newRemove(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:     "remove KIND/ID...",
		Aliases: []string{"delete"},
		Short:   "Remove resources: their holders stop them",
		Long: "Remove resources. Their holders stop them, and values that a program has saved for them are forgotten. What built-in kinds keep,\n" +
			"such as cursors and undelivered events, is deleted after the grace of trim/topics, ten minutes by default; a resource that is\n" +
			"put again before that goes on where it was. drm pause keeps everything. If one fails, the others are done all the same.",
		Example: "  drm remove websocket/trades webhook/shop",
		Args:    cobra.MinimumNArgs(1),
		RunE:    o.eachKey(o.remove),
	}
	o.define(cmd.Flags())
	return cmd
}

// eachKey does something with each resource that the arguments name. What goes wrong with one keeps it from no other.
func (o *operator) eachKey(f func(context.Context, cluster.Key) error) func(*cobra.Command, []string) error {
	return func(_ *cobra.Command, args []string) error {
		keys, err := o.parseKeys(args)
		if err != nil {
			return err
		}
		return o.do(func(ctx context.Context) error {
			var failed []error
			for _, key := range keys {
				if err := f(ctx, key); err != nil {
					failed = append(failed, err)
				}
			}
			return errors.Join(failed...)
		})
	}
}

func (o *operator) remove(ctx context.Context, key cluster.Key) error {
	if err := o.control.Remove(ctx, key); err != nil {
		return o.suggestIfMissing(ctx, key, err)
	}
	_, err := fmt.Fprintf(o.stdout, "%s is removed\n", key)
	return err
}
