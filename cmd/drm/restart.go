package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/term"
)

func newRestart(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "restart KIND/ID...",
		Short: "Reconnect resources, healthy ones too",
		Long: "Stop each resource gracefully and start it again on the same node, under a new epoch. Its cursor and saved values are kept.\n" +
			"The command returns when the old run has ended; drm get shows whether the new one connects.",
		Example: "  drm restart websocket/trades",
		Args:    cobra.MinimumNArgs(1),
		RunE: o.eachKey(func(ctx context.Context, key cluster.Key) error {
			next, err := o.control.Restart(ctx, key)
			if err != nil {
				return o.suggestIfMissing(ctx, key, err)
			}
			_, err = fmt.Fprintf(o.stdout, "%s is restarted on %s under epoch %d\n", key, term.Plain(next.Node), next.Epoch)
			return err
		}),
	}
	o.define(cmd.Flags())
	return cmd
}
