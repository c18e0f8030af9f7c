package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/webhook"
)

// deliveriesCommand holds the flags of drm deliveries.
type deliveriesCommand struct {
	*operator
	states []webhook.State
	since  timeFlag
	limit  limitFlag
}

func newDeliveries(p process) *cobra.Command {
	v := &deliveriesCommand{operator: newOperator(p)}
	chosen := map[webhook.State]*bool{}
	cmd := &cobra.Command{
		Use:   "deliveries KIND/ID [EVENT]",
		Short: "Show the delivery status of a webhook's events",
		Long: "Show a webhook's position in the event log, its recent attempts, and the events that are being sent,\n" +
			"waiting for a retry, in doubt or dead, with the reasons.\n\n" +
			"With EVENT (an id, TOPIC/ID or ref), show the state of that event for as long as it is in the log:\n" +
			"pending, sending, waiting, in doubt, dead, delivered, dropped, skipped or unknown.",
		Example: "  drm deliveries webhook/shop\n  drm deliveries webhook/shop orders/o-1\n  drm deliveries webhook/shop --dead --since 1h -o json | jq -r '.events[].event'",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := v.parseKeyOfKind(args[0], webhook.Kind, "deliver events")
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
				return v.withEtcd(func(ctx context.Context) error { return v.printDeliveries(ctx, key) })
			case len(v.states) > 0 || !v.startTime().IsZero():
				return withExitCode(exitUsage, errors.New("specify either an EVENT or filter flags, not both"))
			}
			return v.withEtcd(func(ctx context.Context) error { return v.printEvent(ctx, key, args[1]) })
		},
	}
	f := cmd.Flags()
	v.defineFlags(f)
	v.defineOutputFlag(f)
	for _, s := range webhook.States() {
		chosen[s] = f.Bool(strings.ReplaceAll(string(s), "_", "-"), false, "show only events that are "+strings.ReplaceAll(string(s), "_", " "))
	}
	v.since.define(f, "since", "show only activity since")
	v.limit.define(f, 100, "events to show")
	return cmd
}

// startTime returns the time of --since, or the zero time to show everything. A duration of 0 shows everything.
func (c *deliveriesCommand) startTime() time.Time {
	if ago, err := times.ParseDuration(c.since.text); err == nil && ago <= 0 {
		return time.Time{}
	}
	return c.since.time()
}

// deliveriesReport is the output of drm deliveries: a webhook and its recorded deliveries.
type deliveriesReport struct {
	control.Resource
	webhook.Deliveries
	Left int `json:"left,omitempty"` // number of events omitted because of --limit
}

// printDeliveries prints a webhook's summary, its unsettled events and its recent attempts, as the flags select them.
func (c *deliveriesCommand) printDeliveries(ctx context.Context, key cluster.Key) error {
	h, err := c.readReport(ctx, key)
	if err != nil {
		return err
	}
	d, err := c.webhooks().ReadDeliveries(ctx, key.ID)
	if err != nil {
		return err
	}
	all := deliveriesReport{Resource: h, Deliveries: d}
	all.Left = all.Narrow(c.states, c.startTime(), c.limit.n)
	if c.output == "json" {
		return c.print(all, nil)
	}
	_, err = c.stdout.Write(c.formatWrappedTable(all.summaryRows()))
	if err == nil && len(all.Events) > 0 {
		_, err = fmt.Fprintf(c.stdout, "\n%s", c.formatTable(eventRows(all.Events)))
	}
	if err == nil && all.Left > 0 {
		_, err = fmt.Fprintf(c.stdout, "… and %d more; --limit all shows them\n", all.Left)
	}
	if err == nil && len(all.Attempts) > 0 {
		_, err = fmt.Fprintf(c.stdout, "\n%s", c.formatTable(attemptRows(all.Attempts)))
	}
	if err == nil && len(all.Aside) > 0 {
		rows := [][]string{{"PARTLY IGNORED", "REASON"}}
		for _, a := range all.Aside {
			rows = append(rows, []string{a.Name(), a.Reason})
		}
		_, err = fmt.Fprintf(c.stdout, "\n%s", c.formatTable(rows))
	}
	return err
}

// printEvent prints the delivery state and the recent attempts of one event.
func (c *deliveriesCommand) printEvent(ctx context.Context, key cluster.Key, name string) error {
	fate, err := c.webhooks().Find(ctx, key.ID, name)
	switch {
	case errors.Is(err, webhook.ErrWrong):
		return withExitCode(exitUsage, err)
	case err != nil:
		return err
	case c.output == "json":
		return c.print(fate, nil)
	}
	_, err = c.stdout.Write(c.formatTable(eventRows([]webhook.Delivery{fate.Delivery})))
	if err == nil && len(fate.Recent) > 0 {
		_, err = fmt.Fprintf(c.stdout, "\n%s", c.formatTable(attemptRows(fate.Recent)))
	}
	return err
}

// summaryRows returns label and value rows for the webhook's state, its cursor, its event counts and the events
// that it has lost or skipped.
func (r *deliveriesReport) summaryRows() [][]string {
	where := r.State
	if r.Holder != "" {
		where = fmt.Sprintf("%s, by %s since revision %d", r.State, r.Holder, r.Resource.Epoch)
	}
	rows := [][]string{{r.Key.String(), where}}
	if why := r.Reason(); why != "" {
		rows = append(rows, []string{"trouble", why})
	}
	taken := "read up to " + r.Cursor
	if r.Backlog != nil {
		taken += fmt.Sprintf("; %s of %s after that", terminal.Count(*r.Backlog, "event"), strings.Join(r.Topics, ", "))
	}
	rows = append(rows, []string{"log", taken})
	var counts []string
	for _, state := range webhook.States() {
		counts = append(counts, fmt.Sprintf("%d %s", r.Counts[state], strings.ReplaceAll(string(state), "_", " ")))
	}
	rows = append(rows, []string{"events", strings.Join(counts, ", ")})
	if r.Lost != nil {
		rows = append(rows, []string{"lost", r.Lost.String()}, []string{"last loss", formatAgo(r.Lost.Last) + ": " + r.Lost.Reason})
	}
	for _, s := range r.Skipped {
		what := "events"
		if s.Events > 0 {
			what = terminal.Count(s.Events, "event")
		}
		rows = append(rows, []string{"skipped", fmt.Sprintf("%s, %s: %s", what, formatAgo(s.Since), s.Reason)}, []string{"to send", s.Replay})
	}
	return rows
}

// eventRows returns a table with one row for each event.
func eventRows(all []webhook.Delivery) [][]string {
	rows := [][]string{{"EVENT", "STATE", "SINCE", "ATTEMPTS", "NEXT", "STATUS", "REASON"}}
	for _, e := range all {
		var since, attempts, next string
		if slices.Contains(webhook.States(), e.State) { // attempts are not recorded for settled events
			attempts = strconv.Itoa(e.Attempts)
		}
		if !e.Since.IsZero() {
			since = formatAgo(e.Since)
		}
		if in := time.Until(e.Next); in > 0 {
			next = "in " + in.Round(time.Second).String()
		} else if !e.Next.IsZero() {
			next = "now"
		}
		rows = append(rows, []string{
			e.Name(), strings.ReplaceAll(string(e.State), "_", " "), since, attempts, next, formatStatus(e.Status), e.Reason,
		})
	}
	return rows
}

// attemptRows returns a table with one row for each delivery attempt.
func attemptRows(all []webhook.Attempt) [][]string {
	rows := [][]string{{"ATTEMPT AT", "NUMBER", "BEGAN", "TOOK", "STATUS", "ERROR", "ANSWER"}}
	for _, a := range all {
		rows = append(rows, []string{
			a.Name(), strconv.Itoa(a.Attempt), formatAgo(a.Time), a.Took, formatStatus(a.Status), a.Error, terminal.Truncate(a.Response, 60),
		})
	}
	return rows
}

// formatStatus formats an HTTP status code. Zero, for no response, gives an empty cell.
func formatStatus(code int) string {
	if code == 0 {
		return ""
	}
	return strconv.Itoa(code)
}

// actionCommand holds the flags of drm replay and drm drop, which apply an action to some of a webhook's events.
type actionCommand struct {
	*operator
	resourceSelector
	action               webhook.Action
	doubt, dead, waiting bool
	since, until         timeFlag
	dryRun, again        bool
	asOf                 int64
	timeout              time.Duration
}

func newReplay(p process) *cobra.Command {
	d := &actionCommand{operator: newOperator(p), action: webhook.Replay}
	cmd := &cobra.Command{
		Use:   "replay KIND[/ID] [EVENT...] | --all-doubt | --all-dead | --all-waiting | --since TIME [--until TIME]",
		Short: "Resend events to a webhook",
		Long: "Make a webhook send events now, and reset their attempt counts. Select the events in one of three\n" +
			"ways:\n" +
			"  - by name (id, TOPIC/ID or ref). An id or TOPIC/ID is sent even if it was delivered or dropped.\n" +
			"    A ref is then refused, unless you add --again;\n" +
			"  - by state, with --all-doubt, --all-dead or --all-waiting;\n" +
			"  - by range, with --since and optionally --until. Each takes a duration (1h), a time\n" +
			"    (2026-11-24T08:00:00Z) or a position (1041). Events in the range that are being sent,\n" +
			"    waiting or in doubt are not affected.\n\n" +
			"Times refer to when drm accepted an event. Only for events written with etcdctl is the event's own\n" +
			"time used.\n\n" +
			"The node that holds the webhook performs the replay, and the command returns once it is recorded in\n" +
			"etcd. An event in doubt may have arrived already; it then arrives again with the same webhook-id.\n" +
			"An event that the webhook's current spec doesn't select is withheld." + bulkHelp,
		Example: "  drm replay webhook/shop orders/o-1\n  drm replay webhook/shop --all-dead --dry-run\n  drm replay webhook --all-doubt\n  drm replay webhook/shop --since 1h\n  drm replay webhook/shop --since 2026-11-24T08:00:00Z --until 2026-11-24T09:30:00Z",
		Args:    cobra.MinimumNArgs(1),
		RunE:    d.run,
	}
	d.defineActionFlags(cmd)
	cmd.Flags().BoolVar(&d.again, "again", false, "send named events even if they were delivered or dropped")
	d.since.takesPosition, d.until.takesPosition = true, true
	d.since.define(cmd.Flags(), "since", "select events published since")
	d.until.define(cmd.Flags(), "until", "select only events published up to")
	return cmd
}

func newDrop(p process) *cobra.Command {
	d := &actionCommand{operator: newOperator(p), action: webhook.Drop}
	cmd := &cobra.Command{
		Use:   "drop KIND[/ID] [EVENT...] | --all-doubt | --all-dead | --all-waiting",
		Short: "Discard a webhook's waiting, in-doubt or dead events",
		Long: "Discard events of a webhook that are waiting for a retry, in doubt or dead. Select them by name (id,\n" +
			"TOPIC/ID or ref) or by state.\n\n" +
			"The node that holds the webhook discards them, and the command returns once that is recorded in\n" +
			"etcd. drm replay can still send a dropped event for as long as it is in the log." + bulkHelp,
		Example: "  drm drop webhook/shop orders/o-1\n  drm drop webhook/shop --all-doubt\n  drm drop webhook --all-doubt --state disabled",
		Args:    cobra.MinimumNArgs(1),
		RunE:    d.run,
	}
	d.defineActionFlags(cmd)
	return cmd
}

// defineActionFlags adds the flags that drm replay and drm drop share.
func (a *actionCommand) defineActionFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	a.defineFlags(f)
	a.defineOutputFlag(f)
	a.defineSelectorFlags(f)
	f.BoolVar(&a.doubt, "all-doubt", false, "select all events in doubt")
	f.BoolVar(&a.dead, "all-dead", false, "select all dead letters")
	f.BoolVar(&a.waiting, "all-waiting", false, "select all events that are waiting for a retry")
	f.BoolVar(&a.dryRun, "dry-run", false, "list the selected events without changing anything")
	f.Int64Var(&a.asOf, "as-of", 0, "select only events that are unchanged since the dry run that printed this `revision`")
	f.DurationVar(&a.timeout, "timeout", webhook.DefaultTimeout, "how long to wait for a holder that makes no progress; the request is then withdrawn")
}

// run parses the arguments and executes the action.
func (a *actionCommand) run(_ *cobra.Command, args []string) error {
	if a.isBulk(args) {
		return a.runBulk(args)
	}
	key, err := a.parseKeyOfKind(args[0], webhook.Kind, "deliver events")
	if err != nil {
		return err
	}
	choice, err := a.parseSelection(args[1:])
	if err != nil {
		return withExitCode(exitUsage, err)
	}
	return a.operator.withEtcd(func(ctx context.Context) error {
		err := a.execute(ctx, key, choice)
		if errors.Is(err, webhook.ErrWrong) {
			return withExitCode(exitUsage, err)
		}
		return err
	})
}

// parseSelection returns the events that the arguments and flags select. Exactly one way of selecting must be used.
func (a *actionCommand) parseSelection(names []string) (c webhook.Choice, err error) {
	c.Events, c.AsOf, c.Again = names, a.asOf, a.again
	selectors := min(len(names), 1) + min(len(a.since.text)+len(a.until.text), 1)
	for state, all := range map[webhook.State]bool{webhook.InDoubt: a.doubt, webhook.Dead: a.dead, webhook.Waiting: a.waiting} {
		if all {
			c.All = state
			selectors++
		}
	}
	if selectors != 1 {
		return c, errors.New("select events in exactly one way: by name, as drm deliveries shows them, or with --all-doubt, --all-dead, --all-waiting or (replay only) --since")
	}
	c.Since, c.After, c.Before, c.Until = a.since.time(), a.since.position, a.until.time(), a.until.position
	return c, nil
}

// actionResult is the output of drm replay and drm drop.
type actionResult struct {
	*webhook.Plan
	Done int `json:"done"`
}

// execute plans the action and, unless this is a dry run, sends it to the webhook's holder and waits for the result.
func (a *actionCommand) execute(ctx context.Context, key cluster.Key, choice webhook.Choice) error {
	h, err := a.readReport(ctx, key)
	if err != nil {
		return err
	}
	plan, err := a.webhooks().Plan(ctx, key.ID, a.action, choice)
	switch {
	case err != nil:
		return err
	case a.dryRun:
		return errors.Join(a.printPreview(plan), a.printWarnings(key, plan))
	}
	if err := webhook.CheckRunning(&h); err != nil {
		return err
	}
	n, err := a.carryPlan(ctx, plan)
	if errors.Is(err, state.ErrUnanswered) {
		err = a.explainUnanswered(ctx, key, err)
	}
	if err != nil && n == 0 {
		return err
	}
	if err == nil && len(choice.Events) > 0 && plan.Withheld > 0 {
		err = fmt.Errorf("replay events: %s has withheld %d of the named events", key, plan.Withheld)
	}
	return errors.Join(a.printResult(actionResult{plan, n}, err == nil), a.printWarnings(key, plan), err)
}

// carryPlan submits p to the webhook's holder with --timeout, and returns the number of events affected.
func (a *actionCommand) carryPlan(ctx context.Context, p *webhook.Plan) (int, error) {
	webhooks := a.webhooks()
	webhooks.Timeout = a.timeout
	return webhooks.Execute(ctx, p)
}

// printWarnings prints why a replay doesn't send all the chosen events.
func (a *actionCommand) printWarnings(key cluster.Key, p *webhook.Plan) error {
	return errors.Join(a.warnIfGone(p), a.warnIfWithheld(key.String(), p.Withheld, p.Unchecked), a.warnIfDisabled(key, p))
}

// warnIfWithheld prints how many events a replay withholds, or may yet withhold. JSON output has members instead.
func (a *actionCommand) warnIfWithheld(resource string, withheld, unchecked int) (err error) {
	if a.output == "json" {
		return nil
	}
	if withheld > 0 {
		_, err = fmt.Fprintf(a.stdout, "%s withheld: not selected by the webhook's spec, or left by another account; see drm deliveries %s\n",
			terminal.Count(withheld, "event"), resource)
	}
	if unchecked > 0 && err == nil {
		_, err = fmt.Fprintf(a.stdout, "%s not checked yet: the webhook withholds any that its spec doesn't select\n", terminal.Count(unchecked, "event"))
	}
	return err
}

// warnIfGone prints how many events a replay omits. JSON output has the member "gone" instead.
func (a *actionCommand) warnIfGone(p *webhook.Plan) error {
	if p.Gone == 0 || a.output == "json" {
		return nil
	}
	_, err := fmt.Fprintf(a.stdout, "%s can't be sent: gone from the log\n", terminal.Count(p.Gone, "event"))
	return err
}

// warnIfDisabled warns that a replay has no effect while the webhook is disabled. JSON output has the member "disabled"
// instead.
func (a *actionCommand) warnIfDisabled(key cluster.Key, p *webhook.Plan) error {
	if p.Disabled == nil || a.action != webhook.Replay || a.output == "json" {
		return nil
	}
	_, err := fmt.Fprintf(a.stdout, "nothing will be sent while %s is disabled (%s); enable it with: drm retry %[1]s\n", key, terminal.Sanitize(p.Disabled.Reason))
	return err
}

// explainUnanswered adds the webhook's current state and reason to err, the error of an operator request that no holder
// carried out.
func (o *operator) explainUnanswered(ctx context.Context, key cluster.Key, err error) error {
	h, readErr := o.readReport(context.WithoutCancel(ctx), key)
	if readErr != nil {
		return errors.Join(err, readErr)
	}
	if why := h.Reason(); why != "" {
		return fmt.Errorf("%w; %s is %s: %s", err, key, h.State, why)
	}
	return err
}

// printPreview prints the plan of a dry run.
func (a *actionCommand) printPreview(p *webhook.Plan) error {
	if a.output == "json" {
		return a.print(p, nil)
	}
	if p.After != "" {
		_, err := fmt.Fprintf(a.stdout, "would resend the events after %s: %s\n", p.After, terminal.Count(p.Again, "event"))
		return err
	}
	verb := map[webhook.Action]string{webhook.Replay: "send", webhook.Drop: "drop"}[p.Do]
	if _, err := fmt.Fprintf(a.stdout, "would %s %s\n", verb, terminal.Count(len(p.Events), "event")); err != nil || len(p.Events) == 0 {
		return err
	}
	if _, err := a.stdout.Write(a.formatTable(eventRows(p.Events))); err != nil || countSettled(p) > 0 {
		return err
	}
	return a.printAsOf(p.AsOf)
}

// printAsOf prints how to carry out a dry run at the revision rev, and nothing more.
func (a *actionCommand) printAsOf(rev int64) error {
	_, err := fmt.Fprintf(a.stdout, "to %s only these events, replace --dry-run with --as-of %d\n", a.action, rev)
	return err
}

// countSettled returns how many events of p had been delivered or dropped when it was made.
func countSettled(p *webhook.Plan) (n int) {
	for _, e := range p.Events {
		if e.State == "" {
			n++
		}
	}
	return n
}

// reasonLeftAlone says why a replay or a drop by state has not affected all the events that it selected.
const reasonLeftAlone = "delivered, dropped or replayed meanwhile, being sent, behind an earlier event, withheld or gone"

// printResult prints how many events were replayed or dropped. isComplete means that the holder has answered for all.
func (a *actionCommand) printResult(result actionResult, isComplete bool) error {
	if a.output == "json" {
		return a.print(result, nil)
	}
	msg := fmt.Sprintf("%s to be sent now", terminal.Count(result.Done, "event"))
	switch {
	case result.Disabled != nil && a.action == webhook.Replay:
		msg = terminal.Count(max(result.Done, result.Again), "event") + " queued"
	case result.Until != "":
		msg = fmt.Sprintf("resending the events after %s, up to %s: %s, subject to the webhook's filters", result.After, result.Until, terminal.Count(result.Again, "event"))
	case result.After != "":
		msg = fmt.Sprintf("resending the events after %s: %s, subject to the webhook's filters", result.After, terminal.Count(result.Again, "event"))
	case a.action == webhook.Drop:
		msg = terminal.Count(result.Done, "event") + " dropped"
	case countSettled(result.Plan) > 0 && result.Done == len(result.Events):
		msg += fmt.Sprintf("; %d had been delivered or dropped before", countSettled(result.Plan))
	}
	if left := len(result.Events) - result.Done; left > 0 && isComplete {
		msg += fmt.Sprintf("; %s left alone: %s", terminal.Count(left, "event"), reasonLeftAlone)
	}
	_, err := fmt.Fprintln(a.stdout, msg)
	return err
}

func newTest(p process) *cobra.Command {
	o := newOperator(p)
	var event webhook.TestEvent
	var data string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "test KIND/ID",
		Short: "Send a test event to a webhook and print the response",
		Long: "Send a test event to one webhook and print the receiver's response. The node that holds the webhook\n" +
			"sends it with the webhook's credentials, signature and transform, and the header drm-test: true.\n\n" +
			"The event is not published, filtered or retried, and is sent even if the webhook is disabled. The\n" +
			"exit code is 1 if the receiver did not accept it.",
		Example: "  drm test webhook/shop\n  drm test webhook/shop --type order.paid --data '{\"amount\": 12}'",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := o.parseKeyOfKind(args[0], webhook.Kind, "deliver events")
			if err != nil {
				return err
			}
			event.Data = json.RawMessage(data)
			if !json.Valid(event.Data) {
				return withExitCode(exitUsage, errors.New(`--data is not JSON; put text in double quotes, such as '"hello"'`))
			}
			return o.withEtcd(func(ctx context.Context) error { return o.sendTestEvent(ctx, key, event, timeout) })
		},
	}
	f := cmd.Flags()
	o.defineFlags(f)
	o.defineOutputFlag(f)
	f.StringVar(&event.Type, "type", "drm.test", "the event's type")
	f.StringVar(&data, "data", `{"test":true}`, "the event's data, as JSON")
	f.DurationVar(&timeout, "timeout", 20*time.Second, "timeout for the holder and the receiver to respond")
	return cmd
}

// sendTestEvent requests the webhook's holder to send event, and prints the receiver's response. It returns an error
// unless the receiver accepted the event.
func (o *operator) sendTestEvent(ctx context.Context, key cluster.Key, event webhook.TestEvent, timeout time.Duration) error {
	h, err := o.readReport(ctx, key)
	if err != nil {
		return err
	}
	if err := webhook.CheckRunning(&h); err != nil {
		return err
	}
	timeoutCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	result, err := o.webhooks().Test(timeoutCtx, key.ID, event)
	switch {
	case errors.Is(err, state.ErrUnanswered):
		return o.explainUnanswered(ctx, key, err)
	case err != nil:
		return err
	case o.output == "json":
		err = o.print(result, nil)
	default:
		rows := [][]string{{"event", result.ID}, {"status", formatStatus(result.Status)}, {"took", result.Took}, {"answer", result.Response}}
		_, err = o.stdout.Write(o.formatWrappedTable(rows))
	}
	if err == nil && !result.Delivered {
		err = errors.New("not delivered: " + terminal.Sanitize(result.Error))
	}
	return err
}
