package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/dev"
	"github.com/drm-cluster/drm/internal/node"
)

func newDev(p process) *cobra.Command {
	o := dev.Options{LogLevel: "warn"}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a whole cluster on this machine, with an etcd of its own, to try things on",
		Long: "Run a whole cluster on this machine: an etcd inside this process, and nodes as processes of their own, which\n" +
			"can be killed to see what happens. Resources may connect to this machine. Variables (DRM_…, ETCDCTL_…) don't\n" +
			"reach the nodes. Not for production.",
		Example: "  drm dev --demo",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if o.Nodes < 1 || o.Nodes > 100 {
				return withExitCode(exitConfig, fmt.Errorf("--nodes is %d; it must be from 1 to 100", o.Nodes))
			}
			return withExitCode(exitError, dev.Run(o, p.stdout, p.signals))
		},
	}
	f := cmd.Flags()
	f.IntVar(&o.Nodes, "nodes", 3, "how many nodes")
	f.StringVar(&o.DataDir, "data-dir", "", "where etcd keeps its state (default: in a directory that is removed in the end)")
	f.StringVar(&o.EtcdListen, "etcd-listen", defaultEndpoints, "where etcd listens; port 0 for any that is free")
	f.StringVar(&o.Listen, "listen", defaultListen, "where the first node listens, the others on the ports after it; port 0 for any that are free")
	f.BoolVar(&o.Demo, "demo", false, "put a dozen websockets on a local feed, and show who holds what as it changes")
	f.DurationVar(&o.Restart, "restart", 5*time.Second, "start a node that ended again after this long; 0 for never")
	f.DurationVar(&o.TTL, "ttl", node.DefaultTTL, "the nodes' --ttl")
	f.Var(oneOf(&o.LogLevel, "debug", "info", "warn", "error"), logLevelFlag, "the least that is shown of the nodes' logs")
	return cmd
}

// newFeed returns the hidden command that gives the nodes of docker-compose.yml a websocket server to connect to.
func newFeed(p process) *cobra.Command {
	var listen string
	cmd := &cobra.Command{
		Use:    "feed",
		Short:  "Serve what \"drm dev --demo\" connects to: websockets that send the time each second",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return withExitCode(exitError, p.runInterruptible(func(ctx context.Context) error { return dev.ServeFeed(ctx, p.stdout, listen) }))
		},
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:8080", "where to serve")
	return cmd
}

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
				return withExitCode(exitUsage, fmt.Errorf("--answer is %d; it must be from 200 to 599", o.Answer))
			}
			return withExitCode(exitError, p.runInterruptible(func(ctx context.Context) error { return dev.Receive(ctx, o, p.stdout) }))
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Listen, "listen", "127.0.0.1:9000", "where to listen; port 0 for any that is free")
	f.StringVar(&o.Secret, "secret", "", "whsec_ and 24 to 64 bytes in base64 that requests are signed with (default: a new one)")
	f.IntVar(&o.Answer, "answer", 204, "the status to answer with, if the signature is good")
	return cmd
}
