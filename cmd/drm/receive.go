package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/dev"
)

func newReceive(p process) *cobra.Command {
	o := dev.ReceiveOptions{}
	cmd := &cobra.Command{
		Use:   "receive",
		Short: "Receive webhooks on this machine, to try things on: verify, show and count them",
		Long: "Receive webhooks on this machine: each POST is verified, by the reference library of Standard Webhooks, shown and counted by its\n" +
			"webhook-id. When nothing has come for a second, and in the end, it says how many events came how often. It tells what to put into etcd\n" +
			"for a webhook to call it; GET /seen/ID answers 200 if that event has come and 404 if not, for \"in_doubt\": \"probe\".\n" +
			"Only nodes with --egress-allow-loopback can call it, such as those of drm dev. Not for production.",
		Example: "  drm receive\n  drm receive --answer 503     # to see what is tried again",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if o.Answer < 200 || o.Answer > 599 {
				return exits(exitUsage, fmt.Errorf("--answer is %d; it must be from 200 to 599", o.Answer))
			}
			return exits(exitError, p.interruptible(func(ctx context.Context) error { return dev.Receive(ctx, o, p.stdout) }))
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Listen, "listen", "127.0.0.1:9000", "where to listen; port 0 for any that is free")
	f.StringVar(&o.Secret, "secret", "", "whsec_ and 24 to 64 bytes in base64 that requests are signed with (default: a new one)")
	f.IntVar(&o.Answer, "answer", 204, "the status to answer with, if the signature is good")
	return cmd
}
