package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/resources/trim"
)

// getCommand holds the flags and the argument of drm get.
type getCommand struct {
	*operator
	resourceSelector
	kind        string          // empty for all kinds
	credentials nodeCredentials // for fetching LAST-MESSAGE from holders
	searchText  string
	search      control.Search // built from searchText by selectRows
}

// resourceSelector holds the flags --state and --label.
type resourceSelector struct {
	states listFlag
	filter control.StateFilter // built from states
	labels pairsFlag
}

func (c *resourceSelector) defineSelectorFlags(f *pflag.FlagSet) {
	f.Var(&c.states, "state", "filter by phases or states, such as troubled or invalid; -WORD excludes; troubled includes resources that no node can hold")
	f.VarP(&c.labels, labelFlag, "l", "filter by the holder's labels, including node and zone; unassigned resources match by their required labels")
	_ = f.SetAnnotation(labelFlag, unboundFlag, []string{"DRM_LABEL has the labels of a node"})
}

func newGet(p process) *cobra.Command {
	o, watch := &getCommand{operator: newOperator(p)}, false
	cmd := &cobra.Command{
		Use:   "get [KIND[/ID]]",
		Short: "List resources with their holders and status",
		Long: "List all resources, those of one kind, or a single one, with holder, phase and the reason for any\n" +
			"problem. Use drm describe for the details of one resource.\n\n" +
			"PHASE is pending, paused, running, troubled or done, as in the HTTP API and the library. STATE is\n" +
			"the status that the holder or a custom handler reports; a healthy resource is held. LAST-MESSAGE is\n" +
			"fetched from the holder's HTTP port: none if the current run has had no message, unknown if the\n" +
			"holder doesn't respond.\n\n" +
			"Keys that are not valid resource names, such as resources/websocket/a/b, are listed in full as\n" +
			"malformed. The system resource trim/topics is listed only on request, or if it has a problem.\n\n" +
			"Held locks, with holder and waiters, and schedules, with their next time and last run, follow in\n" +
			"separate tables. drm get locks shows only those two, and drm get schedules only the second.\n\n" +
			"For resources, and without --watch, -o yaml exports the unmasked specs for drm apply.",
		Example: "  drm get websocket --label zone=eu-1\n  drm get --state troubled -w\n  drm get -o json | jq '.[] | select(.phase != \"running\")'",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			key := cluster.Key{}
			one := false
			if len(args) > 0 {
				key.Kind, key.ID, one = strings.Cut(o.trimKeyPrefix(args[0]), "/")
			}
			if one && key.ID == "" {
				return withExitCode(exitUsage, fmt.Errorf("invalid resource name %q; use KIND or KIND/ID", args[0]))
			}
			if len(args) > 0 && o.searchText != "" {
				return withExitCode(exitUsage, errors.New("--search takes no KIND or ID beside it; add kind:KIND or id:ID to its words"))
			}
			o.kind, o.filter = key.Kind, control.NewStateFilter(o.states...)
			return o.withEtcd(func(ctx context.Context) error { return o.get(ctx, key, watch) })
		},
	}
	o.defineFlags(cmd.Flags())
	o.credentials.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	o.defineSelectorFlags(cmd.Flags())
	cmd.Flags().StringVar(&o.searchText, "search", "", "filter as the web page does: by words in the name, phase, state, holder or reason, and by kind:, id:, node:, zone: and state:")
	defineWatchFlag(cmd.Flags(), &watch)
	return cmd
}

// get prints what key selects. Its kind and its ID may be empty.
func (c *getCommand) get(ctx context.Context, key cluster.Key, watch bool) error {
	locks, lockErr := c.isPseudoKind(ctx, key.Kind, "lock")
	schedules, hidden, scheduleErr := c.isSchedule(ctx, key)
	if hidden != "" {
		c.warn(hidden)
	}
	switch err := cmp.Or(lockErr, scheduleErr); {
	case err != nil:
		return err
	case schedules:
		return c.getSchedules(ctx, key.ID, watch)
	case locks:
		return c.getLocks(ctx, key.ID, watch)
	case watch:
		return c.watchResources(ctx, key)
	case c.printsYAML():
		return c.export(ctx, key)
	case key.ID != "":
		return c.getOne(ctx, key)
	}
	return c.getAll(ctx)
}

// resourceRow is a row of drm get: a resource or a malformed key.
type resourceRow struct {
	control.Resource
	Path string `json:"key,omitempty"` // the full etcd key; set only for a malformed key
	server.LastMessage
}

// name returns the text of the RESOURCE column.
func (r *resourceRow) name() string { return cmp.Or(r.Path, r.Key.String()) }

// getAll prints the selected resources, followed by locks and schedules.
func (c *getCommand) getAll(ctx context.Context) error {
	s, err := c.control.Snapshot(ctx)
	if err != nil {
		return err
	}
	if err := c.checkKind(s); err != nil {
		return err
	}
	all, err := c.readRows(ctx, s)
	if err != nil {
		return err
	}
	c.warn(c.filter.Warnings()...)
	c.warn(c.search.Warnings()...)
	if len(all) == 0 && c.states == nil && c.labels == nil && c.searchText == "" {
		fmt.Fprintf(c.stderr, "drm: no resources found; create one with drm put %s/ID SPEC\n", cmp.Or(c.kind, "websocket"))
	}
	if err := c.printRows(ctx, all); err != nil {
		return err
	}
	return c.appendLocks(ctx)
}

// checkKind returns an error if no node runs the selected kind and no resource has it, because the name is then
// probably misspelt.
func (c *getCommand) checkKind(s *cluster.Snapshot) error {
	if c.kind == "" || len(s.Resources(c.kind)) > 0 || len(malformedKeysOfKind(s, c.kind)) > 0 {
		return nil
	}
	known := map[string]bool{}
	for _, n := range s.Cluster().Nodes {
		for _, kind := range n.Kinds {
			known[kind] = true
		}
	}
	if len(known) == 0 { // no node is running, so assume the built-in kinds
		for _, kind := range kinds.Names() {
			known[kind] = true
		}
	}
	if known[c.kind] {
		return nil
	}
	for _, info := range s.Resources("") {
		known[info.Kind] = true
	}
	hint := cmp.Or(foreignKinds[strings.TrimSuffix(c.kind, "s")], didYouMean(c.kind, slices.Sorted(maps.Keys(known))))
	return fmt.Errorf("unknown kind %s: no node runs it, and no such resources exist%s", c.kind, hint)
}

// malformedKeysOfKind returns the malformed keys that have kind as a path segment, or all of them if kind is empty.
func malformedKeysOfKind(s *cluster.Snapshot, kind string) []cluster.MalformedInfo {
	return slices.DeleteFunc(malformedKeys(s), func(m cluster.MalformedInfo) bool {
		return kind != "" && !strings.Contains(m.Path+"/", "/"+kind+"/")
	})
}

// readRows reads the reports for the resources in s and returns the rows that the flags select.
func (c *getCommand) readRows(ctx context.Context, s *cluster.Snapshot) ([]resourceRow, error) {
	reports, err := c.control.Resources(ctx, s, c.kind)
	if err != nil {
		return nil, err
	}
	return c.selectRows(s, reports), nil
}

// selectRows returns the reports and malformed keys that the flags select.
func (c *getCommand) selectRows(s *cluster.Snapshot, reports []control.Resource) []resourceRow {
	all := []resourceRow{}
	if c.searchText != "" {
		c.search = control.NewSearch(c.searchText, s.Cluster().Nodes)
	}
	for _, r := range reports {
		h := resourceRow{Resource: r}
		if c.matchesFilters(s, h) && c.search.Match(&h.Resource) && (c.kind != "" || c.searchText != "" || r.Key != trim.Key || r.Reason() != "" && r.Phase != control.Unknown) {
			all = append(all, h)
		}
	}
	for _, m := range malformedKeysOfKind(s, c.kind) {
		h := resourceRow{Resource: control.Malformed(m), Path: c.prefix + m.Path}
		if c.matchesFilters(s, h) && c.search.Match(&h.Resource) {
			all = append(all, h)
		}
	}
	return all
}

// matchesFilters reports whether h passes --state and --label. Labels are compared with those of the holder or, without
// a holder, with the labels that the resource requires.
func (c *resourceSelector) matchesFilters(s *cluster.Snapshot, h resourceRow) bool {
	if !c.filter.Match(&h.Resource) {
		return false
	}
	if c.labels == nil {
		return true
	}
	actual := map[string]string{}
	if node, exists := s.Node(h.Holder); exists {
		maps.Copy(actual, node.Labels)
		actual["node"], actual["zone"] = node.ID, node.Zone
	} else if e, known := s.Explain(h.Key); known {
		actual = e.Requires
	}
	for name, value := range c.labels {
		if actual[name] != value {
			return false
		}
	}
	return true
}

func (c *getCommand) getOne(ctx context.Context, key cluster.Key) error {
	h, err := c.readReport(ctx, key)
	if err != nil {
		return err
	}
	rows := []resourceRow{}
	if c.filter.Match(&h) {
		rows = append(rows, resourceRow{Resource: h})
	}
	c.warn(c.filter.Warnings()...)
	return c.printRows(ctx, rows)
}

// printRows fetches the time of the last message from each holder, and prints the rows.
func (c *getCommand) printRows(ctx context.Context, all []resourceRow) error {
	caller, err := c.credentials.newCaller()
	if err != nil { // the other columns need no token
		c.warn(err.Error())
		caller = server.NewCaller(c.credentials.Caller)
	}
	var running []cluster.ResourceInfo
	builtIn := kinds.Names()
	for _, h := range all {
		if h.Holder != "" && slices.Contains(builtIn, h.Kind) {
			running = append(running, h.ResourceInfo)
		}
	}
	last, column, unknown := server.ReadLastMessages(ctx, caller, running), len(resourceHeader)-1, ""
	rows := [][]string{slices.Insert(slices.Clone(resourceHeader), column, "LAST-MESSAGE")}
	for i := range all {
		h := &all[i]
		h.LastMessage = last[h.Key]
		cell := formatLastMessage(h.At)
		if h.None {
			cell = "none"
		} else if h.Unknown != "" {
			cell, unknown = "unknown", h.Unknown
		}
		rows = append(rows, slices.Insert(h.cells(), column, cell))
	}
	err = c.print(all, rows)
	if unknown != "" && c.output != "json" {
		c.warn("LAST-MESSAGE is unknown: " + unknown)
	}
	return err
}

var resourceHeader = []string{"RESOURCE", "STATE", "HOLDER", "SINCE", "PHASE", "REASON"}

// cells returns the row's values in the order of resourceHeader.
func (r *resourceRow) cells() []string {
	since := ""
	if !r.Since.IsZero() {
		since = formatAgo(r.Since)
	}
	return []string{r.name(), r.State, r.Holder, since, string(r.Phase), r.Reason()}
}
