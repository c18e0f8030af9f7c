package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/webhook"
)

// maxAsksPerHolder limits the operator requests that one command has open at a node. Each node has its own limit, so
// that one that doesn't respond delays no other.
const maxAsksPerHolder = 128

// bulkHelp is the part of the help that drm replay and drm drop share.
const bulkHelp = "\n\n--dry-run lists the events and prints a revision. With that in --as-of, the command affects only those\n" +
	"events, and leaves any alone that another operator has replayed or dropped meanwhile." +
	"\n\nTo select events by state in many webhooks, name several, or give only the kind, webhook, for all.\n" +
	"--state and --label narrow them as in drm get. A webhook that is paused or whose holder doesn't\n" +
	"respond is listed with the reason, and doesn't stop the others; the exit code is then 1."

// bulkResult is the result of drm replay or drm drop for one of many webhooks.
type bulkResult struct {
	cluster.Key
	Selected  int    `json:"selected"` // the events that were in the chosen state
	AsOf      int64  `json:"as_of,string"`
	Done      int    `json:"done"`
	Withheld  int    `json:"withheld,omitempty"`
	Unchecked int    `json:"unchecked,omitempty"`
	Disabled  bool   `json:"disabled,omitempty"`
	Error     string `json:"error,omitempty"`
}

// isBulk reports whether the arguments and flags select webhooks, instead of naming one and its events.
func (a *actionCommand) isBulk(args []string) bool {
	namesSeveral := len(args) > 1 && (a.doubt || a.dead || a.waiting) && strings.HasPrefix(a.trimKeyPrefix(args[1]), webhook.Kind+"/")
	return args[0] == webhook.Kind || namesSeveral || a.states != nil || a.labels != nil
}

// runBulk applies the action to all events in one state, for each webhook that args and the flags select.
func (a *actionCommand) runBulk(args []string) error {
	choice, err := a.parseSelection(nil)
	if err != nil || choice.All == "" {
		return withExitCode(exitUsage, errors.New("for several webhooks, select events with exactly one of --all-doubt, --all-dead and --all-waiting"))
	}
	if slices.Equal(args, []string{webhook.Kind}) {
		args = nil
	}
	named := make([]cluster.Key, len(args))
	for i, arg := range args {
		if named[i], err = a.parseKeyOfKind(arg, webhook.Kind, "deliver events"); err != nil {
			return err
		}
	}
	return a.withEtcd(func(ctx context.Context) error {
		reports, err := a.selectWebhooks(ctx, named)
		if err != nil {
			return err
		}
		plans, err := a.webhooks().PlanAll(ctx, a.action, choice)
		if err != nil {
			return err
		}
		reports = slices.DeleteFunc(reports, func(r control.Resource) bool { return plans[r.ID] == nil })
		return a.printBulkResults(a.carryPlans(ctx, reports, plans))
	})
}

// selectWebhooks returns the reports of the named webhooks, or of all if none is named, that pass --state and --label.
func (a *actionCommand) selectWebhooks(ctx context.Context, named []cluster.Key) ([]control.Resource, error) {
	s, err := a.control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	isNamed := map[cluster.Key]bool{}
	for _, key := range named {
		isNamed[key] = true
		if _, known := s.Resource(key); !known {
			return nil, a.unknownResourceError(s, key)
		}
	}
	reports, err := a.control.Resources(ctx, s, webhook.Kind)
	if err != nil {
		return nil, err
	}
	a.filter = control.NewStateFilter(a.states...)
	reports = slices.DeleteFunc(reports, func(r control.Resource) bool {
		return !a.matchesFilters(s, resourceRow{Resource: r}) || len(named) > 0 && !isNamed[r.Key]
	})
	a.warn(a.filter.Warnings()...)
	return reports, nil
}

// carryPlans submits the plans of the reported webhooks concurrently, unless this is a dry run.
func (a *actionCommand) carryPlans(ctx context.Context, reports []control.Resource, plans map[string]*webhook.Plan) []bulkResult {
	results, byHolder := make([]bulkResult, len(reports)), map[string]limit.Slots{}
	var requests sync.WaitGroup
	for i, r := range reports {
		plan, result := plans[r.ID], &results[i]
		*result = bulkResult{Key: r.Key, Selected: len(plan.Events), AsOf: plan.AsOf, Disabled: r.RecordedState == "disabled"}
		if err := webhook.CheckRunning(&r); err != nil {
			result.Error = err.Error()
		}
		if a.dryRun || result.Error != "" {
			continue
		}
		if byHolder[r.Holder] == nil {
			byHolder[r.Holder] = limit.NewSlots(maxAsksPerHolder)
		}
		slots := byHolder[r.Holder]
		requests.Go(func() {
			release, err := slots.Acquire(ctx)
			if err == nil {
				defer release()
				result.Done, err = a.carryPlan(ctx, plan)
			}
			result.Withheld, result.Unchecked = plan.Withheld, plan.Unchecked
			if err != nil {
				result.Error = err.Error()
			}
		})
	}
	requests.Wait()
	return results
}

// printBulkResults prints a row for each webhook, and the totals. It returns an error if a request has failed.
func (a *actionCommand) printBulkResults(results []bulkResult) error {
	rows, total, failed := [][]string{{"RESOURCE", "SELECTED", "DONE", "WITHHELD", "REASON"}}, bulkResult{}, 0
	for _, r := range results {
		rows = append(rows, []string{r.String(), strconv.Itoa(r.Selected), strconv.Itoa(r.Done), strconv.Itoa(r.Withheld), a.explainBulkResult(r)})
		total.Selected += r.Selected
		total.Done += r.Done
		total.Withheld += r.Withheld
		total.Unchecked += r.Unchecked
		if r.Error != "" {
			failed++
		}
	}
	err := a.print(results, rows)
	if err == nil && a.output != "json" {
		outcome := fmt.Sprint(total.Done, map[webhook.Action]string{webhook.Replay: " replayed", webhook.Drop: " dropped"}[a.action])
		if a.dryRun {
			outcome = "nothing was requested"
		}
		_, err = fmt.Fprintf(a.stdout, "%s selected in %s; %s\n", terminal.Count(total.Selected, "event"), terminal.Count(len(results), "webhook"), outcome)
		if err == nil && a.dryRun && len(results) > 0 {
			err = a.printAsOf(results[0].AsOf)
		}
	}
	err = errors.Join(err, a.warnIfWithheld(webhook.Kind+"/ID", total.Withheld, total.Unchecked))
	if err == nil && failed > 0 && !a.dryRun {
		return fmt.Errorf("%s events: %s did not confirm the request; the output has the reasons", a.action, terminal.Count(failed, "webhook"))
	}
	return err
}

// explainBulkResult returns the text of the REASON column.
func (a *actionCommand) explainBulkResult(r bulkResult) string {
	switch {
	case r.Error != "":
		return r.Error
	case r.Disabled && a.action == webhook.Replay:
		return "nothing will be sent while it is disabled; enable it with: drm retry " + r.String()
	case !a.dryRun && r.Done+r.Withheld < r.Selected:
		return "the others are " + reasonLeftAlone
	}
	return ""
}
