package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/term"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/state"
)

// decision is what an operator says is to become of some events.
type decision struct {
	*operator
	do                   webhook.Action
	doubt, dead, waiting bool
	since, until         string
	dryRun               bool
	timeout              time.Duration
}

func newReplay(p process) *cobra.Command {
	d := &decision{operator: newOperator(p), do: webhook.Replay}
	cmd := &cobra.Command{
		Use:   "replay KIND/ID [EVENT...] | --all-doubt | --all-dead | --all-waiting | --since TIME [--until TIME]",
		Short: "Have a webhook send events now, whatever has happened to them",
		Long: "Have a webhook send events now: some by name (its id, TOPIC/ID or its ref), whether they wait, are in doubt, dead or were delivered\n" +
			"before; all in one of these states; or whatever was published since a time (1h, 2026-11-24T08:00:00Z) or a position (1041), and until\n" +
			"another if you like. Of that, what is on its way, waits or is in doubt stays as it is. The count of attempts begins anew.\n" +
			"A time is when drm took the event, not the time in it; only of events put with etcdctl it is the time in them.\n\n" +
			"The node that holds the webhook does it; the command returns when that is on record. What is in doubt may have arrived: then it\n" +
			"arrives again, with the same webhook-id.",
		Example: "  drm replay webhook/shop orders/o-1\n  drm replay webhook/shop --all-dead --dry-run\n  drm replay webhook/shop --since 1h\n  drm replay webhook/shop --since 2026-11-24T08:00:00Z --until 2026-11-24T09:30:00Z",
		Args:    cobra.MinimumNArgs(1),
		RunE:    d.run,
	}
	d.defineAll(cmd)
	cmd.Flags().StringVar(&d.since, "since", "", "all that was published since: how long ago, a time, or a position as drm publish tells it")
	cmd.Flags().StringVar(&d.until, "until", "", "only what was published before: how long ago, or a time; or up to a position")
	return cmd
}

func newDrop(p process) *cobra.Command {
	d := &decision{operator: newOperator(p), do: webhook.Drop}
	cmd := &cobra.Command{
		Use:   "drop KIND/ID [EVENT...] | --all-doubt | --all-dead | --all-waiting",
		Short: "Have a webhook forget events that wait, are in doubt or dead",
		Long: "Have a webhook forget events that wait, are in doubt or dead: some by name (its id, TOPIC/ID or its ref), or all in one of these states.\n" +
			"The node that holds the webhook does it; the command returns when that is on record. The events stay in the log, so drm replay can\n" +
			"send one all the same for as long as they do.",
		Example: "  drm drop webhook/shop orders/o-1\n  drm drop webhook/shop --all-doubt",
		Args:    cobra.MinimumNArgs(1),
		RunE:    d.run,
	}
	d.defineAll(cmd)
	return cmd
}

func (d *decision) defineAll(cmd *cobra.Command) {
	f := cmd.Flags()
	d.define(f)
	d.defineOutput(f)
	f.BoolVar(&d.doubt, "all-doubt", false, "all that are in doubt")
	f.BoolVar(&d.dead, "all-dead", false, "all dead letters")
	f.BoolVar(&d.waiting, "all-waiting", false, "all that wait for another attempt")
	f.BoolVar(&d.dryRun, "dry-run", false, "only show which they are")
	f.DurationVar(&d.timeout, "timeout", 10*time.Second, "how long the holder may take; after that, what was asked is taken back")
}

func (d *decision) run(_ *cobra.Command, args []string) error {
	key, err := d.keyOfKind(args[0], webhook.Kind, "deliver events")
	if err != nil {
		return err
	}
	choice, err := d.choice(args[1:])
	if err != nil {
		return exits(exitUsage, err)
	}
	return d.operator.do(func(ctx context.Context) error {
		err := d.decide(ctx, key, choice)
		if errors.Is(err, webhook.ErrWrong) {
			return exits(exitUsage, err)
		}
		return err
	})
}

// choice is which events are meant.
func (d *decision) choice(names []string) (c webhook.Choice, err error) {
	c.Events = names
	said := min(len(names), 1) + min(len(d.since)+len(d.until), 1)
	for state, all := range map[webhook.State]bool{webhook.InDoubt: d.doubt, webhook.Dead: d.dead, webhook.Waiting: d.waiting} {
		if all {
			c.All = state
			said++
		}
	}
	if said != 1 {
		return c, errors.New("say which events: name them, as drm deliveries shows them, or give one of --all-doubt, --all-dead, --all-waiting and, to replay, --since")
	}
	if c.Since, c.After, err = place("--since", d.since); err == nil {
		c.Before, c.Until, err = place("--until", d.until)
	}
	return c, err
}

// place reads where in the log something begins or ends: a time, how long ago that was, or a position.
func place(flag, text string) (t time.Time, at *events.Position, err error) {
	if text == "" {
		return t, nil, nil
	}
	if t, ok := times.Read(text); ok {
		return t, nil, nil
	}
	position, err := events.ParsePosition(text)
	if err != nil {
		return t, nil, fmt.Errorf("%s is %q: write how long ago (1h), a time (2026-11-24T08:00:00Z) or a position (1041)", flag, text)
	}
	return t, &position, nil
}

// decided is what was done, as it is printed.
type decided struct {
	*webhook.Plan
	Done int `json:"done"`
}

// decide has the holder do it.
func (d *decision) decide(ctx context.Context, key cluster.Key, choice webhook.Choice) error {
	h, err := d.report(ctx, key)
	if err != nil {
		return err
	}
	operator := d.webhooks()
	plan, err := operator.Plan(ctx, key.ID, d.do, choice)
	switch {
	case err != nil:
		return err
	case d.dryRun:
		return errors.Join(d.preview(plan), d.warnIfDisabled(key, plan))
	case h.Pending != nil && h.Pending.Reason != cluster.UnheldWaiting:
		return fmt.Errorf("nothing was asked: nobody holds %s: %s", key, h.Reason())
	}
	within, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	n, err := operator.Carry(within, plan)
	if errors.Is(err, state.ErrUnanswered) {
		err = d.undone(ctx, key, err)
	}
	if err != nil && n == 0 {
		return err
	}
	return errors.Join(d.tellDone(decided{plan, n}), d.warnIfDisabled(key, plan), err)
}

// warnIfDisabled says that a replay has no effect yet. JSON output has the member "disabled" instead.
func (d *decision) warnIfDisabled(key cluster.Key, p *webhook.Plan) error {
	if p.Disabled == nil || d.do != webhook.Replay || d.output == "json" {
		return nil
	}
	_, err := fmt.Fprintf(d.stdout, "nothing will be sent while %s is disabled (%s); enable it with: drm retry %[1]s\n", key, term.Plain(p.Disabled.Reason))
	return err
}

// undone says of an ask that was not done who holds the webhook and how that fares, or why nobody holds it.
func (o *operator) undone(ctx context.Context, key cluster.Key, err error) error {
	h, lookErr := o.report(context.WithoutCancel(ctx), key)
	if lookErr != nil {
		return errors.Join(err, lookErr)
	}
	if why := h.Reason(); why != "" {
		return fmt.Errorf("%w; %s is %s: %s", err, key, h.State, why)
	}
	return err
}

// preview shows what would be done.
func (d *decision) preview(p *webhook.Plan) error {
	if d.output == "json" {
		return d.print(p, nil)
	}
	if p.After != "" {
		_, err := fmt.Fprintf(d.stdout, "would send again what comes after %s: %s\n", p.After, term.Count(p.Again, "event"))
		return err
	}
	verb := map[webhook.Action]string{webhook.Replay: "send", webhook.Drop: "forget"}[p.Do]
	if _, err := fmt.Fprintf(d.stdout, "would %s %s\n", verb, term.Count(len(p.Events), "event")); err != nil || len(p.Events) == 0 {
		return err
	}
	_, err := d.stdout.Write(d.table(eventRows(p.Events)))
	return err
}

// tellDone says what was done.
func (d *decision) tellDone(all decided) error {
	if d.output == "json" {
		return d.print(all, nil)
	}
	said := fmt.Sprintf("%s to be sent now", term.Count(all.Done, "event"))
	switch {
	case all.Disabled != nil && d.do == webhook.Replay:
		said = term.Count(max(all.Done, all.Again), "event") + " queued"
	case all.Until != "":
		said = fmt.Sprintf("what comes after %s, up to %s, is sent again: %s, as far as it is wanted", all.After, all.Until, term.Count(all.Again, "event"))
	case all.After != "":
		said = fmt.Sprintf("what comes after %s is sent again: %s, as far as it is wanted", all.After, term.Count(all.Again, "event"))
	case d.do == webhook.Drop:
		said = term.Count(all.Done, "event") + " forgotten"
	}
	_, err := fmt.Fprintln(d.stdout, said)
	return err
}
