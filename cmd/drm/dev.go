package main

import (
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
				return exits(exitConfig, fmt.Errorf("--nodes is %d; it must be from 1 to 100", o.Nodes))
			}
			return exits(exitError, dev.Run(o, p.stdout, p.signals))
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
