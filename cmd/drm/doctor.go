package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cmd/drm/internal/diagnose"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
)

func newDoctor(p process) *cobra.Command {
	o := &nodeClient{operator: newOperator(p)}
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check a cluster for problems, and suggest fixes",
		Long: "Check a cluster for problems, and print a remedy for each:\n" +
			"  etcd       endpoints, permissions, versions, compaction, quota, and renewal latency against TTLs\n" +
			"  nodes      mismatched versions and flags among nodes of one program, open files, access control of\n" +
			"             the HTTP port, and crash loops (3 crashes in 20 minutes)\n" +
			"  resources  unassigned and invalid ones; troubled ones are counted, and are a warning only if they\n" +
			"             are many or gather on one node\n" +
			"  keys       specs at a slightly wrong key, such as /drm/websocket/x, which no node runs\n" +
			"  schedules  failed, missed, overdue and overlong runs, and schedules that no process has\n" +
			"  events     the size of the event log, and its largest topics\n" +
			"  peers      calls from node to node, and history that a node could not fetch at its start\n" +
			"  TLS        certificates and CAs that expire within 14 days: of nodes, etcd, specs and this command\n\n" +
			"A cluster without a running node is critical, unless it has schedules and no resources. Read\n" +
			"permission in etcd is enough for every check except that of the nodes' write permission.\n\n" +
			"Exit codes follow the convention of Nagios and Icinga plugins: 0 ok, 1 warning, 2 critical, 3\n" +
			"unknown. Unlike other commands, it exits with 2 if etcd is unreachable, and with 3 after a usage\n" +
			"error. Its only write to etcd is a temporary lease.",
		Example: "  drm doctor\n  drm doctor -o json | jq '.[] | select(.state != \"ok\")'",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return runDoctor(o) },

		Annotations: map[string]string{usageCodeAnnotation: fmt.Sprint(int(diagnose.Unknown))},
	}
	o.operator.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	o.nodeCredentials.defineFlags(cmd.Flags())
	return cmd
}

// runDoctor runs all checks and prints the findings. Invalid etcd settings are reported as a finding too.
func runDoctor(o *nodeClient) error {
	cfg, cfgErr := o.etcdConfig(slog.New(slog.DiscardHandler))
	var found []diagnose.Finding
	err := o.runInterruptible(func(ctx context.Context) error {
		if cfgErr != nil {
			found = diagnose.Misconfigured(cfgErr)
		} else {
			found = diagnose.Doctor(ctx, cfg, o.newCaller)
		}
		return ctx.Err()
	})
	if err != nil {
		return withExitCode(int(diagnose.Unknown), errors.New("interrupted"))
	}
	return o.printFindings(found)
}

// printFindings prints a status line for monitoring systems, followed by all findings. found must be sorted by
// severity, worst first. The returned error carries the exit code of the worst finding.
func (o *operator) printFindings(found []diagnose.Finding) error {
	worst := found[0]
	var failing []string
	rows := [][]string{{"STATE", "CHECK", "FOUND"}}
	for _, f := range found {
		msg := f.Message
		if f.State != diagnose.OK {
			failing = append(failing, f.Check)
		}
		if f.Remedy != "" {
			msg += "; remedy: " + f.Remedy
		}
		rows = append(rows, []string{f.State.String(), f.Check, msg})
	}
	var err error
	if o.output == "json" {
		err = printJSON(o.stdout, found)
	} else {
		headline := fmt.Sprintf("drm OK - %s", terminal.Count(len(found), "check"))
		if len(failing) > 0 {
			headline = fmt.Sprintf("drm %s - %s: %s", strings.ToUpper(worst.State.String()), strings.Join(slices.Compact(failing), ", "), worst.Message)
		}
		_, err = fmt.Fprintf(o.stdout, "%s\n\n%s", headline, o.formatWrappedTable(rows))
	}
	if err == nil && worst.State != diagnose.OK {
		return &codedError{code: int(worst.State)}
	}
	return err
}

func newHealthcheck(p process) *cobra.Command {
	var (
		listen, url string
		ready       bool
		timeout     time.Duration
	)
	cmd := &cobra.Command{
		Use:   "healthcheck",
		Short: "Check the health of the local node",
		Long: "Check the health of the node on this machine. Exit with 0 if it is healthy, and with 1 if it is\n" +
			"unhealthy or doesn't respond.\n\n" +
			"A node is live as long as it runs, even while etcd is down. It is ready once it holds its lease and\n" +
			"has computed a plan.\n\n" +
			"In a Dockerfile, even without a shell: HEALTHCHECK CMD [\"/drm\", \"healthcheck\"]",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return withExitCode(exitError, p.runInterruptible(func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, timeout)
				defer cancel()
				base, err := healthURL(url, listen)
				if err != nil {
					return err
				}
				return diagnose.Healthcheck(ctx, p.stdout, base, ready)
			}))
		},
	}
	f := cmd.Flags()
	f.StringVar(&listen, "listen", defaultListen, "the node's --listen address")
	f.StringVar(&url, "url", "", "the node's base URL; overrides --listen, for example for HTTPS")
	f.BoolVar(&ready, "ready", false, "check readiness instead of liveness")
	f.DurationVar(&timeout, "timeout", 3*time.Second, "timeout for the request")
	f.String(envFileFlag, "", "the node's --env-file, which may have its DRM_LISTEN")
	return cmd
}

// healthURL returns the base URL of the node: url if it is set, and otherwise one built from listen. A wildcard address
// becomes 127.0.0.1.
func healthURL(url, listen string) (string, error) {
	if url != "" {
		return strings.TrimRight(url, "/"), nil
	}
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return "", fmt.Errorf("read --listen: %w", err)
	}
	if ip := net.ParseIP(host); host == "" || ip.IsUnspecified() {
		host = "127.0.0.1"
	}
	return "http://" + net.JoinHostPort(host, port), nil
}
