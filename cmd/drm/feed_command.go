package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/dev"
)

// newFeed is for docker-compose.yml, whose nodes need something to connect to.
func newFeed(p process) *cobra.Command {
	var listen string
	cmd := &cobra.Command{
		Use:    "feed",
		Short:  "Serve what \"drm dev --demo\" connects to: websockets that send the time each second",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return exits(exitError, p.interruptible(func(ctx context.Context) error { return dev.ServeFeed(ctx, p.stdout, listen) }))
		},
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:8080", "where to serve")
	return cmd
}
