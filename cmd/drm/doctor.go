package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/diagnose"
	"github.com/drm-cluster/drm/internal/term"
)

func newDoctor(p process) *cobra.Command {
	o := &sender{operator: newOperator(p)}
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

		Annotations: map[string]string{usageCode: fmt.Sprint(int(diagnose.Unknown))},
	}
	o.operator.define(cmd.Flags())
	o.defineOutput(cmd.Flags())
	o.credentials.define(cmd.Flags())
	return cmd
}

func runDoctor(o *sender) error {
	cfg, cfgErr := o.etcd(slog.New(slog.DiscardHandler))
	var found []diagnose.Finding
	err := o.interruptible(func(ctx context.Context) error {
		if cfgErr != nil {
			found = diagnose.Misconfigured(cfgErr)
		} else {
			found = diagnose.Doctor(ctx, cfg, o.caller)
		}
		return ctx.Err()
	})
	if err != nil {
		return exits(int(diagnose.Unknown), errors.New("it was interrupted"))
	}
	return o.printFindings(found)
}

// printFindings prints the worst in a first line, as monitoring shows it, then everything.
func (o *operator) printFindings(found []diagnose.Finding) error {
	worst := found[0]
	var wrong []string
	rows := [][]string{{"STATE", "CHECK", "FOUND"}}
	for _, f := range found {
		says := f.Says
		if f.State != diagnose.OK {
			wrong = append(wrong, f.Check)
		}
		if f.Remedy != "" {
			says += "; remedy: " + f.Remedy
		}
		rows = append(rows, []string{f.State.String(), f.Check, says})
	}
	var err error
	if o.output == "json" {
		err = printJSON(o.stdout, found)
	} else {
		head := fmt.Sprintf("drm OK - %s", term.Count(len(found), "check"))
		if len(wrong) > 0 {
			head = fmt.Sprintf("drm %s - %s: %s", strings.ToUpper(worst.State.String()), strings.Join(slices.Compact(wrong), ", "), worst.Says)
		}
		_, err = fmt.Fprintf(o.stdout, "%s\n\n%s", head, o.prose(rows))
	}
	if err == nil && worst.State != diagnose.OK {
		return &codedError{code: int(worst.State)}
	}
	return err
}
