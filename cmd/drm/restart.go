package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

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
		RunE: func(_ *cobra.Command, args []string) error {
			keys, err := o.parseKeys(args)
			if err != nil {
				return err
			}
			return o.do(func(ctx context.Context) error {
				for _, key := range keys {
					next, err := o.control.Restart(ctx, key)
					if err != nil {
						return o.suggestIfMissing(ctx, key, err)
					}
					fmt.Fprintf(o.stdout, "%s is restarted on %s under epoch %d\n", key, term.Plain(next.Node), next.Epoch)
				}
				return nil
			})
		},
	}
	o.define(cmd.Flags())
	return cmd
}
