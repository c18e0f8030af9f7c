package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/specfile"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources"
)

// sampleResult is the JSON output of drm validate --sample for its spec.
type sampleResult struct {
	specfile.Result
	Steps []*resources.SampleStep `json:"sample"`
}

// trySamples runs the sample files through the spec that reader has read, and prints the report. results are those of
// reader, and are all valid.
func (p process) trySamples(ctx context.Context, reader *specfile.Reader, results []specfile.Result, files []string) error {
	wanted, _, _ := reader.Wanted()
	if len(wanted) != 1 {
		return withExitCode(exitUsage, fmt.Errorf("--sample needs exactly one spec, but there are %d; name a file that has only one", len(wanted)))
	}
	in := resources.SampleInput{Key: wanted[0].Key, Spec: wanted[0].Spec}
	name := strings.TrimSuffix(filepath.Base(wanted[0].File), filepath.Ext(wanted[0].File))
	if name == "-" || cluster.CheckID(name) != nil {
		name = "sample"
	}
	in.Key.ID = cmp.Or(in.Key.ID, name)
	for _, file := range files {
		if file == "-" {
			p.promptStdin("the sample")
		}
		content, err := specfile.Read(file, p.stdin)
		if err != nil {
			return withExitCode(exitUsage, fmt.Errorf("read sample: %w", err))
		}
		in.Samples = append(in.Samples, content)
	}
	specs.AllowAll() // a sample sends nothing, and reads secrets only to mask them
	steps, err := resources.TrySample(ctx, in)
	if err != nil {
		return withExitCode(exitUsage, err)
	}
	result := results[slices.IndexFunc(results, func(r specfile.Result) bool { return !r.Skipped })]
	result.Valid = !slices.ContainsFunc(steps, func(s *resources.SampleStep) bool { return s.Type == resources.SampleError })
	if p.output == "json" {
		err = printJSON(p.stdout, []sampleResult{{result, steps}})
	} else {
		printSteps(p.stdout, in.Key, steps)
	}
	if err == nil && !result.Valid {
		err = errors.New("the spec fails on the sample")
	}
	return withExitCode(exitError, err)
}

// printSteps prints each step after its type, and then a summary.
func printSteps(out io.Writer, key cluster.Key, steps []*resources.SampleStep) {
	counts := map[string]int{}
	for i, s := range steps {
		if i > 0 && slices.Contains([]string{"response", "message", "event", "ping", "next page", "next poll"}, s.Type) {
			fmt.Fprintln(out)
		}
		counts[s.Type]++
		label := s.Type
		for _, line := range formatStep(s) {
			fmt.Fprintln(out, strings.TrimRight(fmt.Sprintf("%-10s %s", label, text.EscapeControls(line)), " "))
			label = ""
		}
	}
	var summary []string
	for _, noun := range []string{"message", "event", "item", "resource", "filtered", "duplicate", resources.SampleWarning, resources.SampleError} {
		switch n := counts[noun]; {
		case n > 0 && noun == "filtered":
			summary = append(summary, fmt.Sprint(n, " filtered"))
		case n > 0 || noun == resources.SampleError:
			summary = append(summary, terminal.Count(n, noun))
		}
	}
	fmt.Fprintf(out, "\n%s: %s\n", key, strings.Join(summary, ", "))
}

// formatStep returns the lines of a step. Data that would be sent has lines of its own. Other data is only previewed.
func formatStep(s *resources.SampleStep) []string {
	const maxPreview = 200 // characters
	head, body := []string{"", s.Field, s.Text, ""}, ""
	if s.ID != "" {
		head[0] = "id " + s.ID
	}
	switch data := strings.TrimSuffix(s.Data, "\n"); {
	case s.Type == "output" || s.Type == "resource" || s.Headers != nil:
		body = data
	case s.Type == "send":
		head[3] = data
	default:
		head[3] = terminal.Truncate(strings.Join(strings.Fields(data), " "), maxPreview)
	}
	lines := []string{strings.Join(slices.DeleteFunc(head, func(part string) bool { return part == "" }), ": ")}
	if s.Expression != "" {
		lines = append(lines, "expression: "+s.Expression)
	}
	return slices.Concat(lines, s.Saw, s.Headers, strings.FieldsFunc(body, func(r rune) bool { return r == '\n' }))
}
