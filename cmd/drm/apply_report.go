package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specfile"
	"github.com/drm-cluster/drm/internal/term"
)

// applyReport is the output of drm apply.
type applyReport struct {
	DryRun    bool                   `json:"dry_run"`
	Resources []reportedChange       `json:"resources"`
	Counts    map[control.Action]int `json:"counts"`
	Skipped   map[string]string      `json:"skipped,omitempty"` // reasons by file
	Warnings  []string               `json:"warnings,omitempty"`
	Error     string                 `json:"error,omitempty"`
}

type reportedChange struct {
	control.Change
	Diff []string `json:"diff,omitempty"`
}

// buildReport lists the conflicts, and the changes that were made or that a dry run would make.
func (a *apply) buildReport(err error) applyReport {
	r := applyReport{a.dryRun, []reportedChange{}, map[control.Action]int{}, map[string]string{}, a.plan.Warnings, ""}
	if err != nil {
		r.Error = err.Error()
	}
	for _, v := range a.skipped {
		r.Skipped[v.File] = v.Note
	}
	for _, c := range a.plan.Changes {
		if c.Action != "" && (c.Done || a.dryRun && a.passed || c.Action == control.Differs) {
			change := reportedChange{Change: c}
			if c.Old != nil {
				change.Diff = specfile.Difference(c.Kind, c.Old, c.New)
			}
			r.Resources = append(r.Resources, change)
			r.Counts[c.Action]++
		}
	}
	return r
}

func (r applyReport) print(w io.Writer) {
	for _, c := range r.Resources {
		if c.Action == control.Kept {
			c.Action = "stays"
		}
		if c.Action != control.Unchanged || c.Note != "" {
			fmt.Fprintln(w, term.Plain(strings.TrimSuffix(fmt.Sprintf("%s %s: %s", c.Key, c.Action, c.Note), ": ")))
		}
		for _, line := range c.Diff {
			fmt.Fprintf(w, "  %s\n", term.Cut(term.Plain(line), term.MaxCell))
		}
	}
	var counts []string
	for _, action := range []control.Action{control.Added, control.Changed, control.Adopted, control.Removed, control.Unchanged} {
		if n := r.Counts[action]; n > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", n, action))
		}
	}
	if len(counts) > 0 {
		fmt.Fprintf(w, "%s%s\n", map[bool]string{true: "would be: "}[r.DryRun], strings.Join(counts, ", "))
	}
}
