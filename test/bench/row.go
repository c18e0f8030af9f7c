//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// row is one figure.
type row struct {
	Part      string  `json:"part"`
	What      string  `json:"what"`
	Resources int     `json:"resources"`
	Value     float64 `json:"value"`
	Unit      string  `json:"unit"`
	// Range is the minimum and maximum of several rounds. Value is their median.
	Range []float64 `json:"range,omitempty"`
	// Earlier is the same figure with the build that -beside names.
	Earlier *float64 `json:"earlier,omitempty"`
	// Baseline is set if the figure is not drm's. Ratio is then drm's figure divided by this one.
	Baseline bool    `json:"baseline,omitempty"`
	Ratio    float64 `json:"ratio,omitempty"`
	// Sense is the comparison with Goal: ≤, ≥ or =. It is empty if there is no goal.
	Sense string  `json:"sense,omitempty"`
	Goal  float64 `json:"goal"`
	// Column, if set, puts the figure into a separate table, with Cell as its text and What as its row heading.
	Column string `json:"column,omitempty"`
	Cell   string `json:"cell,omitempty"`

	earlierIsGoal bool
}

func secondsRow(what string, n int, d time.Duration) row {
	return row{What: what, Resources: n, Value: d.Seconds(), Unit: "s"}
}

func valueRow(what string, n int, value float64, unit string) row {
	return row{What: what, Resources: n, Value: value, Unit: unit}
}

func (r row) atMost(goal float64) row  { r.Goal, r.Sense = goal, "≤"; return r }
func (r row) atLeast(goal float64) row { r.Goal, r.Sense = goal, "≥"; return r }
func (r row) exactly(goal float64) row { r.Goal, r.Sense = goal, "="; return r }

// atMostEarlier makes the figure of the -beside build the goal of r. Without -beside, r has no goal.
func (r row) atMostEarlier() row { r.earlierIsGoal = true; return r }

// withEarlier adds the figure of the -beside build to r.
func (r row) withEarlier(value float64) row {
	r.Earlier = &value
	if r.earlierIsGoal {
		return r.atMost(value)
	}
	return r
}

// baselineOf marks r as a baseline, and sets its ratio to drm's figure.
func (r row) baselineOf(drm row) row {
	r.Baseline = true
	if r.Value != 0 {
		r.Ratio = drm.Value / r.Value
	}
	return r
}

// met reports whether the row reaches its goal, or has none.
func (r row) met() bool {
	switch r.Sense {
	case "≤":
		return r.Value <= r.Goal
	case "≥":
		return r.Value >= r.Goal
	case "=":
		return r.Value == r.Goal
	}
	return true
}

// MarshalJSON adds the field "met" to a row with a goal, and omits "goal" from a row without one.
func (r row) MarshalJSON() ([]byte, error) {
	type plain row
	if r.Sense == "" {
		return json.Marshal(struct {
			plain
			Goal bool `json:"goal,omitempty"` // shadows plain.Goal
		}{plain: plain(r)})
	}
	return json.Marshal(struct {
		plain
		Met bool `json:"met"`
	}{plain(r), r.met()})
}

// printTable prints the rows as Markdown tables.
func printTable(out io.Writer, rows []row) error {
	if _, err := io.WriteString(out, formatCells(rows)); err != nil {
		return err
	}
	rows = slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return r.Column != "" })
	if len(rows) == 0 {
		return nil
	}
	w := tabwriter.NewWriter(out, 0, 0, 1, ' ', 0)
	fmt.Fprintln(w, "| what\t| resources\t| measured\t| goal, or drm beside it\t|")
	fmt.Fprintln(w, "| ---\t| ---\t| ---\t| ---\t|")
	for _, r := range rows {
		fmt.Fprintf(w, "| %s\t| %d\t| %s\t| %s\t|\n", r.What, r.Resources, r.formatValue(), r.formatGoal())
	}
	return w.Flush()
}

// formatCells returns the rows that have a Column as a Markdown table. They must be ordered line by line.
func formatCells(rows []row) string {
	var columns []string
	var body strings.Builder
	for _, r := range rows {
		if r.Column == "" {
			continue
		}
		if !slices.Contains(columns, r.Column) {
			columns = append(columns, r.Column)
		}
		if r.Column == columns[0] {
			fmt.Fprintf(&body, "\n| %s |", r.What)
		}
		fmt.Fprintf(&body, " %s |", r.Cell)
	}
	if columns == nil {
		return ""
	}
	return fmt.Sprintf("| event | %s |\n| --- |%s%s\n\n", strings.Join(columns, " | "), strings.Repeat(" --- |", len(columns)), &body)
}

func (r row) formatValue() string {
	text := formatQuantity(r.Value, r.Unit)
	if r.Range != nil {
		text += fmt.Sprintf(", from %s to %s", formatNumber(r.Range[0]), formatNumber(r.Range[1]))
	}
	if r.Earlier != nil {
		text += fmt.Sprintf(" (earlier: %s)", formatNumber(*r.Earlier))
	}
	return text
}

// formatGoal returns the table's last column: the goal and its result, or the ratio to a baseline.
func (r row) formatGoal() string {
	switch {
	case r.Baseline:
		return "drm: × " + formatNumber(r.Ratio)
	case r.Sense == "":
		return ""
	case r.met():
		return fmt.Sprintf("%s %s: met", r.Sense, formatQuantity(r.Goal, r.Unit))
	}
	return fmt.Sprintf("%s %s: MISSED", r.Sense, formatQuantity(r.Goal, r.Unit))
}

func formatQuantity(v float64, unit string) string {
	if unit == "" {
		return formatNumber(v)
	}
	return formatNumber(v) + " " + unit
}

// formatNumber formats v with about three significant digits.
func formatNumber(v float64) string {
	switch {
	case v == float64(int64(v)):
		return fmt.Sprintf("%d", int64(v))
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	case v >= 1:
		return fmt.Sprintf("%.2f", v)
	}
	return fmt.Sprintf("%.3f", v)
}
