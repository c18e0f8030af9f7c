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

	"github.com/drm-cluster/drm/internal/diagnose"
	"github.com/drm-cluster/drm/internal/term"
)

func newDoctor(p process) *cobra.Command {
	o := &nodeClient{operator: newOperator(p)}
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Look for what is wrong, or about to be, and say what to do; for people and for monitoring",
		Long: "Check etcd (endpoints, rights, versions, history, quota), the TTL against what renewals take, and each node: versions and\n" +
			"flags that differ, open files, credentials of its port, crash loops (3 crashes in 20 minutes), and certificates that expire\n" +
			"within 14 days, including this command's own for etcd.\n\n" +
			"Each finding has its remedy. The exit codes are those of plugins for Nagios, Icinga and others: 0 ok, 1 warning,\n" +
			"2 critical, 3 unknown. So here, unlike with other commands, 2 also says that etcd is out of reach, and 3 that the\n" +
			"command line was not understood. It writes nothing but a lease that it ends again.",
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
		return withExitCode(int(diagnose.Unknown), errors.New("it was interrupted"))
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
		msg := f.Says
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
		headline := fmt.Sprintf("drm OK - %s", term.Count(len(found), "check"))
		if len(failing) > 0 {
			headline = fmt.Sprintf("drm %s - %s: %s", strings.ToUpper(worst.State.String()), strings.Join(slices.Compact(failing), ", "), worst.Says)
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
		Short: "Ask the node on this machine whether it is well; for a container's HEALTHCHECK",
		Long: "Ask the node on this machine whether it is well: exit 0 when it is, 1 when it isn't or doesn't answer.\n" +
			"A node is alive as long as it runs, also when etcd is away; it is ready when it holds its lease and has planned.\n" +
			"In a Dockerfile, also of an image without a shell: HEALTHCHECK CMD [\"/drm\", \"healthcheck\"]",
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
	f.StringVar(&listen, "listen", defaultListen, "the --listen of the node to ask")
	f.StringVar(&url, "url", "", "the node's URL, when it is not http:// and --listen")
	f.BoolVar(&ready, "ready", false, "ask whether it is ready, not only whether it is alive")
	f.DurationVar(&timeout, "timeout", 3*time.Second, "how long to wait for the answer")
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
