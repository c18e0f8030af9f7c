package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/kinds"
)

// workCapacity is the default of --capacity: an idle Python or Node process takes about 8 MiB.
const workCapacity = 500

const workHelp = `Run a node that starts one process for each resource of KIND that it holds. Linux only.

  Input    one line of JSON on standard input: {"id":"a","epoch":"48102","spec":{...},"saved":null}
           DRM_RESOURCE is KIND/ID, and DRM_EPOCH is a fencing token
  Output   goes to the standard output and standard error of drm
  Stop     SIGTERM, then SIGKILL after --grace; a new spec is a stop and a start
  Exit     0: done until the spec changes; 78: the spec is wrong; any other code: retry with backoff
  Cursor   each JSON object written to the pipe $DRM_SAVE replaces "saved" for the next run

A spec never reaches the command line or the environment. The node opens a port only with --listen.`

func newWork(p process) *cobra.Command {
	s := &settings{etcdSettings: etcdSettings{env: variables(p.env)}, command: new(commandSettings)}
	cmd := &cobra.Command{
		Use:   "work KIND [flags] -- COMMAND [ARG...]",
		Short: "Run a node that starts a command for each resource of a kind",
		Long:  workHelp,
		Example: "  drm work feed -- python3 worker.py        # on every machine\n" +
			"  drm put feed/btc '{\"symbol\":\"BTC\"}'      # one of them starts worker.py for it",
		Annotations: map[string]string{daemon: "true"},
		RunE: func(*cobra.Command, []string) (err error) {
			if kind := s.command.name; slices.Contains(kinds.Names(), kind) || kind == "singleton" {
				return exits(exitUsage, fmt.Errorf("the kind %s is built in; choose another name", kind))
			}
			s.capacity = cmp.Or(s.capacity, new(int64(workCapacity)))
			s.node, err = resolveNodeID(s.node, "-"+s.command.name)
			if err := cmp.Or(err, s.command.checkGrace()); err != nil {
				return exits(exitConfig, err)
			}
			return runWork(p, s)
		},
	}
	f := cmd.Flags()
	s.define(f)
	s.command.define(cmd)
	s.listen, f.Lookup("listen").DefValue = "", ""
	f.Lookup("listen").Usage += " (default: nowhere)"
	f.Lookup("node").Usage = "this node's id, the same after a restart (default: HOST-KIND)"
	f.Lookup("capacity").Usage = "the most this node holds, as a sum of resource weights (default 500)"
	f.Lookup(drainTimeoutFlag).Usage = "how long a leaving node waits for hand-offs; the commands still running then get their --grace"
	for _, name := range []string{"max-backlog", "sink-dir", "resource-metrics", "secret-dir", "egress-allow-private", "egress-allow-loopback"} {
		_ = f.MarkHidden(name) // they affect only the built-in kinds
	}
	return cmd
}
