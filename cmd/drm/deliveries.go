package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/term"
	"github.com/drm-cluster/drm/resources/webhook"
)

// deliveriesView is what of a webhook's deliveries is to be shown.
type deliveriesView struct {
	*operator
	states []webhook.State
	since  time.Duration
	limit  int
}

func newDeliveries(p process) *cobra.Command {
	v := &deliveriesView{operator: newOperator(p)}
	chosen := map[webhook.State]*bool{}
	cmd := &cobra.Command{
		Use:   "deliveries KIND/ID [EVENT]",
		Short: "Show what became of the events of a webhook",
		Long: "Show how far a webhook has come, which events are on their way, wait, are in doubt or dead and why, and its last attempts.\n" +
			"With an EVENT (its id, TOPIC/ID or its ref), show what became of that one, for as long as it is in the log: pending, sending,\n" +
			"waiting, in doubt, dead, delivered, dropped, skipped or unknown.",
		Example: "  drm deliveries webhook/shop\n  drm deliveries webhook/shop orders/o-1\n  drm deliveries webhook/shop --dead --since 1h -o json | jq -r '.events[].event'",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := v.keyOfKind(args[0], webhook.Kind, "deliver events")
			if err != nil {
				return err
			}
			for _, s := range webhook.States() {
				if *chosen[s] {
					v.states = append(v.states, s)
				}
			}
			switch {
			case len(args) == 1:
				return v.do(func(ctx context.Context) error { return v.show(ctx, key) })
			case len(v.states) > 0 || v.since > 0:
				return exits(exitUsage, errors.New("name an event, or choose events with flags, but not both"))
			}
			return v.do(func(ctx context.Context) error { return v.showEvent(ctx, key, args[1]) })
		},
	}
	f := cmd.Flags()
	v.define(f)
	v.defineOutput(f)
	for _, s := range webhook.States() {
		chosen[s] = f.Bool(strings.ReplaceAll(string(s), "_", "-"), false, "only events that are "+strings.ReplaceAll(string(s), "_", " "))
	}
	f.DurationVar(&v.since, "since", 0, "only what has happened in this time, such as 1h (default: all)")
	f.IntVar(&v.limit, "limit", 100, "how many events to show; 0 for all")
	return cmd
}

// shownDeliveries is a webhook with what is on record of its deliveries.
type shownDeliveries struct {
	control.Resource
	webhook.Deliveries
	Left int `json:"left,omitempty"` // events beyond the limit
}

func (v *deliveriesView) show(ctx context.Context, key cluster.Key) error {
	h, err := v.report(ctx, key)
	if err != nil {
		return err
	}
	d, err := v.webhooks().Look(ctx, key.ID)
	if err != nil {
		return err
	}
	var since time.Time
	if v.since > 0 {
		since = time.Now().Add(-v.since)
	}
	all := shownDeliveries{Resource: h, Deliveries: d}
	all.Left = all.Narrow(v.states, since, v.limit)
	if v.output == "json" {
		return v.print(all, nil)
	}
	_, err = v.stdout.Write(v.prose(all.facts()))
	if err == nil && len(all.Events) > 0 {
		_, err = fmt.Fprintf(v.stdout, "\n%s", v.table(eventRows(all.Events)))
	}
	if err == nil && all.Left > 0 {
		_, err = fmt.Fprintf(v.stdout, "… and %d more; --limit 0 shows all\n", all.Left)
	}
	if err == nil && len(all.Attempts) > 0 {
		_, err = fmt.Fprintf(v.stdout, "\n%s", v.table(attemptRows(all.Attempts)))
	}
	if err == nil && len(all.Aside) > 0 {
		rows := [][]string{{"PUT ASIDE OF", "REASON"}}
		for _, a := range all.Aside {
			rows = append(rows, []string{a.Name(), a.Reason})
		}
		_, err = fmt.Fprintf(v.stdout, "\n%s", v.table(rows))
	}
	return err
}

// showEvent prints what became of one event.
func (v *deliveriesView) showEvent(ctx context.Context, key cluster.Key, name string) error {
	fate, err := v.webhooks().Find(ctx, key.ID, name)
	switch {
	case errors.Is(err, webhook.ErrWrong):
		return exits(exitUsage, err)
	case err != nil:
		return err
	case v.output == "json":
		return v.print(fate, nil)
	}
	_, err = v.stdout.Write(v.table(eventRows([]webhook.Delivery{fate.Delivery})))
	if err == nil && len(fate.Recent) > 0 {
		_, err = fmt.Fprintf(v.stdout, "\n%s", v.table(attemptRows(fate.Recent)))
	}
	return err
}

// facts are what is to be said of the webhook as a whole, a line each.
func (s *shownDeliveries) facts() [][]string {
	where := s.State
	if s.Holder != "" {
		where = fmt.Sprintf("%s, by %s since revision %d", s.State, s.Holder, s.Resource.Epoch)
	}
	rows := [][]string{{s.Key.String(), where}}
	if why := s.Reason(); why != "" {
		rows = append(rows, []string{"trouble", why})
	}
	taken := "taken up to " + s.Cursor
	if s.Backlog != nil {
		taken += fmt.Sprintf("; %s of %s after that", term.Count(*s.Backlog, "event"), strings.Join(s.Topics, ", "))
	}
	rows = append(rows, []string{"log", taken})
	var counts []string
	for _, state := range webhook.States() {
		counts = append(counts, fmt.Sprintf("%d %s", s.Counts[state], strings.ReplaceAll(string(state), "_", " ")))
	}
	return append(rows, []string{"events", strings.Join(counts, ", ")})
}

// eventRows are events, a line each.
func eventRows(all []webhook.Delivery) [][]string {
	rows := [][]string{{"EVENT", "STATE", "SINCE", "ATTEMPTS", "NEXT", "STATUS", "REASON"}}
	for _, e := range all {
		var since, attempts, next string
		if slices.Contains(webhook.States(), e.State) { // attempts of settled events are not on record
			attempts = strconv.Itoa(e.Attempts)
		}
		if !e.Since.IsZero() {
			since = ago(e.Since)
		}
		if in := time.Until(e.Next); in > 0 {
			next = "in " + in.Round(time.Second).String()
		} else if !e.Next.IsZero() {
			next = "now"
		}
		rows = append(rows, []string{
			e.Name(), strings.ReplaceAll(string(e.State), "_", " "), since, attempts, next, status(e.Status), e.Reason,
		})
	}
	return rows
}

// attemptRows are attempts, a line each.
func attemptRows(all []webhook.Attempt) [][]string {
	rows := [][]string{{"ATTEMPT AT", "NUMBER", "BEGAN", "TOOK", "STATUS", "ERROR", "ANSWER"}}
	for _, a := range all {
		rows = append(rows, []string{
			a.Name(), strconv.Itoa(a.Attempt), ago(a.Time), a.Took, status(a.Status), a.Error, term.Cut(a.Response, 60),
		})
	}
	return rows
}

func status(code int) string {
	if code == 0 {
		return ""
	}
	return strconv.Itoa(code)
}
