package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

func newTrigger(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "trigger http_poll/ID|source/ID|schedule/NAME...",
		Short: "Poll or run a schedule once, now",
		Long: "Make an http_poll or a source poll now, or after its current poll. It still waits for host_limit,\n" +
			"min_interval and a delay that the server has requested. A stream is not affected.\n\n" +
			"Or make one process of a schedule run the command or function that it was started with, even if the\n" +
			"schedule is paused. That fails if the job is already running, or if no process has the schedule. A job\n" +
			"of drm exec --once-in runs at its next call, so trigger it and then run its crontab line.\n\n" +
			"drm trigger doesn't wait for the result; drm describe shows it.",
		Example: "  drm trigger http_poll/orders\n  drm trigger schedule/backup",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, arg := range args {
				if kind, _, _ := strings.Cut(arg, "/"); kind != "schedule" && kind != "schedules" && !control.IsPolled(kind) {
					return withExitCode(exitUsage, fmt.Errorf("expected schedule/NAME, http_poll/ID or source/ID, not %q", arg))
				}
			}
			return o.forEachKey(o.trigger)(cmd, args)
		},
	}
	o.defineFlags(cmd.Flags())
	return cmd
}

func (o *operator) trigger(ctx context.Context, key cluster.Key) error {
	if !control.IsPolled(key.Kind) {
		return o.triggerSchedule(ctx, key)
	}
	r, err := o.control.Trigger(ctx, key)
	if err != nil {
		return err
	}
	wait := ""
	if r.Holder == "" {
		wait = "; it polls once a node holds it"
	} else if r.State == control.StateThrottled {
		wait = "; it polls after the delay that the server has requested"
	}
	_, err = fmt.Fprintf(o.stdout, "%s is triggered%s\n", key, wait)
	return err
}
