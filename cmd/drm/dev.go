package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cmd/drm/internal/dev"
	"github.com/drm-cluster/drm/internal/node"
)

func newDev(p process) *cobra.Command {
	o := dev.Options{LogLevel: "warn"}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local cluster with an embedded etcd",
		Long: "Run a cluster on this machine, with an embedded etcd. Each node is a separate process, which you can\n" +
			"kill to watch failover. Specs may connect to loopback addresses, and read your files and variables.\n" +
			"DRM_ and ETCDCTL_ variables are not passed to the nodes. Not for production.",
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
	f.IntVar(&o.Nodes, "nodes", 3, "number of nodes")
	f.StringVar(&o.DataDir, "data-dir", "", "etcd data directory (default: a temporary directory, removed on exit)")
	f.StringVar(&o.EtcdListen, "etcd-listen", defaultEndpoints, "etcd's listen address; port 0 picks a free port")
	f.StringVar(&o.Listen, "listen", defaultListen, "listen address of the first node; the others use the following ports; port 0 picks free ports")
	f.StringVar(&o.DemoListen, "feed-listen", "", "listen address of the test websocket server; port 0 picks a free port (default: "+
		dev.DefaultDemoAddress+", or a free port if that is in use)")
	f.BoolVar(&o.Demo, "demo", false, "create 12 websocket resources on a local feed, and show their holders live")
	f.DurationVar(&o.Restart, "restart", 5*time.Second, "delay before restarting a node that has exited; 0 disables restarts")
	f.DurationVar(&o.TTL, "ttl", node.DefaultTTL, "lease TTL of the nodes, as in drm run --ttl")
	f.Var(oneOf(&o.LogLevel, "debug", "info", "warn", "error"), logLevelFlag, "minimum level of node log records to print")
	return cmd
}

// newFeed returns the hidden command that gives the nodes of docker-compose.yml a websocket server to connect to.
func newFeed(p process) *cobra.Command {
	var listen string
	cmd := &cobra.Command{
		Use:    "feed",
		Short:  "Run the demo websocket server, which sends the time every second",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return withExitCode(exitError, p.runInterruptible(func(ctx context.Context) error { return dev.RunDemoServer(ctx, p.stdout, listen) }))
		},
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:8080", "listen address")
	return cmd
}

func newReceive(p process) *cobra.Command {
	o := dev.ReceiveOptions{}
	cmd := &cobra.Command{
		Use:   "receive",
		Short: "Run a local webhook receiver for testing",
		Long: "Run a webhook receiver on this machine. It verifies each POST with the Standard Webhooks reference\n" +
			"library, prints it, and counts it by webhook-id. It prints a summary after one idle second and on\n" +
			"exit.\n\n" +
			"At startup it prints the command that creates a webhook for it. For \"in_doubt\": \"probe\", GET\n" +
			"/seen/ID returns 200 if that event has arrived, and 404 otherwise.\n\n" +
			"Only nodes with --egress-allow-loopback, such as those of drm dev, can call it. Not for production.",
		Example: "  drm receive\n  drm receive --answer 503     # fail all requests to see retries",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if o.Answer < 200 || o.Answer > 599 {
				return withExitCode(exitUsage, fmt.Errorf("--answer is %d; it must be from 200 to 599", o.Answer))
			}
			return withExitCode(exitError, p.runInterruptible(func(ctx context.Context) error { return dev.Receive(ctx, o, p.stdout) }))
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Listen, "listen", "127.0.0.1:9000", "listen address; port 0 picks a free port")
	f.StringVar(&o.Secret, "secret", "", "signing secret: whsec_ followed by 24 to 64 bytes in base64 (default: generated)")
	f.IntVar(&o.Answer, "answer", 204, "HTTP status to return for a request with a valid signature")
	return cmd
}
