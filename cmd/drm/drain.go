package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/term"
)

func newDrain(p process) *cobra.Command {
	d := &drain{operator: newOperator(p)}
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move everything from a node to others, and give it nothing more",
		Long: "Move everything from a node to others, and give it nothing more until drm uncordon. The node lives on; what nobody else\n" +
			"can take runs on there until somebody can.\n\n" +
			"The command returns once all is done: the node has said that it asks for nothing more and holds no claim, each\n" +
			"resource that it held is claimed by another live node (or was removed), and for 2 s their new holders have renewed their\n" +
			"leases and noted no trouble with them. What was in trouble before need not be well. Interrupting it, or its deadline, doesn't\n" +
			"end the drain; to see how it goes on, give the same command again.",
		Example: "  drm drain a --reason 'new kernel' --deadline 5m && ssh a reboot",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if d.deadline < 0 {
				return exits(exitUsage, fmt.Errorf("--deadline is %v; it must not be negative", d.deadline))
			}
			d.node = args[0]
			return d.do(d.run)
		},
	}
	f := cmd.Flags()
	d.define(f)
	f.StringVar(&d.reason, "reason", "", "why, for people to see")
	f.BoolVar(&d.wait, "wait", true, "return when all is done; else at once")
	f.DurationVar(&d.deadline, "deadline", 0, "how long to wait at most; what is left then is printed, and the code is 1 (default: no limit)")
	f.BoolVar(&d.force, "force", false, "also when some of what it holds can go nowhere else, or the node is not there")
	return cmd
}

// drain is one node's drain, as it is asked for and watched.
type drain struct {
	*operator
	node, reason string
	wait, force  bool
	deadline     time.Duration
}

var errDeadline = errors.New("the deadline has passed")

func (d *drain) run(ctx context.Context) error {
	if d.deadline > 0 {
		// Not a context's own deadline: that is passed on to etcd, which would end the watch a little earlier.
		within, cancel := context.WithCancelCause(ctx)
		timer := time.AfterFunc(d.deadline, func() { cancel(errDeadline) })
		defer timer.Stop()
		defer cancel(nil)
		ctx = within
	}
	if err := checkNodeID(d.node); err != nil {
		return err
	}
	begun, err := d.control.Drain(ctx, d.node, control.DrainOptions{Reason: d.reason, Force: d.force})
	switch {
	case errors.Is(err, control.ErrBound):
		return fmt.Errorf("%s can't be drained: of the %s that it holds, %d can go nowhere else:%s\n"+
			"--force drains it all the same: these run on there until another node can take them",
			d.node, term.Count(begun.Held, "resource"), len(begun.Bound), byReason(begun.Bound))
	case err != nil:
		return suggestForce(err)
	case !d.wait:
		_, err := fmt.Fprintf(d.stdout, "%s is being drained of %s; the same command without --wait=false waits for it\n",
			d.node, term.Count(begun.Held, "resource"))
		return err
	}
	return d.await(ctx, begun)
}

// await shows the progress of a drain until it is done.
func (d *drain) await(ctx context.Context, begun *control.Drain) error {
	screen, said := term.NewScreen(d.stderr), ""
	screen.Footer = func() []string { return []string{said} }
	progress, err := d.control.AwaitDrain(ctx, begun, func(p *control.DrainProgress) {
		text := term.Plain(p.String())
		if text != said && !screen.IsTerminal() {
			screen.Print("%s", text)
		}
		said = text
		screen.Refresh()
	})
	screen.Leave()
	switch {
	case err == nil:
		return d.conclude(progress)
	case ctx.Err() != nil:
		return d.giveUp(ctx, progress.Left, said)
	}
	return err
}

// byReason says why resources can go nowhere, a line for each reason with an example.
func byReason(bound []cluster.PendingInfo) string {
	count, example := map[string]int{}, map[string]cluster.PendingInfo{}
	for _, p := range slices.Backward(bound) {
		count[p.Reason]++
		example[p.Reason] = p
	}
	var lines strings.Builder
	for _, reason := range slices.Sorted(maps.Keys(count)) {
		fmt.Fprintf(&lines, "\n  %d %s, such as %s: %s", count[reason], reason, example[reason].Key, term.Plain(example[reason].Detail))
	}
	return lines.String()
}

// conclude says what was done.
func (d *drain) conclude(p *control.DrainProgress) error {
	said := d.node + " is drained: it held nothing"
	if p.Total() > 0 {
		said = fmt.Sprintf("%s is drained of %s: %s", d.node, term.Count(p.Total(), "resource"), p.Elsewhere())
	}
	if p.Ill > 0 {
		said += fmt.Sprintf("; in trouble as before: %d", p.Ill)
	}
	_, err := fmt.Fprintln(d.stdout, said)
	return err
}

// giveUp says what is left when nobody waits any longer. The drain goes on.
func (d *drain) giveUp(ctx context.Context, left map[cluster.Key]string, said string) error {
	why := "interrupted"
	if errors.Is(context.Cause(ctx), errDeadline) {
		why = fmt.Sprintf("not done within %v", d.deadline)
	}
	rows := [][]string{{"LEFT", "WHY"}}
	for _, key := range slices.SortedFunc(maps.Keys(left), cluster.Key.Compare) {
		rows = append(rows, []string{key.String(), left[key]})
	}
	if len(rows) > 1 {
		if _, err := d.stdout.Write(d.table(rows)); err != nil {
			return err
		}
	}
	return fmt.Errorf("%s: %s\nThe drain goes on: give the same command to see how, or drm uncordon %s to end it", why, said, d.node)
}
