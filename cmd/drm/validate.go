package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cmd/drm/internal/specfile"
	"github.com/drm-cluster/drm/internal/base/nearest"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/kinds"
)

func newValidate(p process) *cobra.Command {
	reader := specfile.Reader{Stdin: p.stdin, Offline: true}
	var samples []string
	cmd := &cobra.Command{
		Use:   "validate DIR|FILE|-...",
		Short: "Validate spec files without a cluster",
		Long: "Validate the fields, values and expressions in the JSON or YAML files and directories that drm apply\n" +
			"reads. The command opens no connections, and does not read files that a spec refers to. Use - for\n" +
			"standard input.\n\n" +
			"A file that is named on the command line may also get its kind from --kind, or from its name up to a\n" +
			"dot or hyphen, as in redis-stream.json. With -o json, each error has a line, column, field and\n" +
			"problem.\n\n" +
			"With --sample, run saved data through one spec, and print its requests, items, ids and cursor, and\n" +
			"what the sink would get. For http_poll and source, the sample is a body or the output of curl -i. For\n" +
			"websocket, redis and webhook, it has one message or event per line. Nothing is sent or written.\n" +
			"Secrets need not be set, and are read only to mask them. A failing expression is shown with the\n" +
			"values that it saw, and the exit code is then 1.",
		Example: "  drm validate specs/\n  drm validate --kind websocket trades.json\n" +
			"  curl -siL https://api.example.com/orders | drm validate --sample - http_poll/orders.yaml\n" +
			"  etcdctl get --print-value-only /drm/resources/websocket/trades | drm validate --kind websocket -",
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, files []string) error {
			if kind := reader.Kind; kind != "" && !slices.Contains(kinds.Names(), kind) {
				return withExitCode(exitUsage, unknownKindError(kind))
			}
			if i := slices.Index(samples, "-"); i >= 0 && slices.Contains(slices.Concat(files, samples[i+1:]), "-") {
				return withExitCode(exitUsage, errors.New("standard input can be read only once; give the spec or the sample as a file"))
			}
			if slices.Contains(files, "-") {
				p.promptStdin("the spec")
			}
			all, specs, wrong := reader.Read(files), 0, 0
			if len(samples) > 0 && !slices.ContainsFunc(all, func(v specfile.Result) bool { return !v.Valid }) {
				return p.trySamples(cmd.Context(), &reader, all, samples)
			}
			for _, v := range all {
				if !v.Skipped {
					specs++
				}
				if !v.Valid {
					wrong++
				}
				if p.output != "json" {
					fmt.Fprint(p.stdout, v)
				}
			}
			if p.output == "json" {
				if err := printJSON(p.stdout, all); err != nil {
					return withExitCode(exitError, err)
				}
			}
			if wrong > 0 {
				return withExitCode(exitError, fmt.Errorf("%d of %d specs are invalid", wrong, specs))
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&reader.Kind, "kind", "", "kind of the specs: "+strings.Join(kinds.Names(), ", "))
	cmd.Flags().Var((*listFlag)(&reader.CustomKinds), "custom-kinds", "directory names to treat as custom kinds")
	cmd.Flags().StringArrayVar(&samples, "sample", nil, "`file` with a response or messages to run through the spec, or -; repeat it for further responses")
	p.defineOutputFlag(cmd.Flags())
	return cmd
}

// unknownKindError returns an error that lists the built-in kinds and suggests the closest one.
func unknownKindError(kind string) error {
	msg := fmt.Sprintf("unknown kind %q; the built-in kinds are %s", kind, strings.Join(kinds.Names(), ", "))
	if near := nearest.Name(kind, kinds.Names()); near != "" {
		msg += fmt.Sprintf("; did you mean %q?", near)
	}
	return errors.New(msg)
}

func newSchema(p process) *cobra.Command {
	return &cobra.Command{
		Use:   "schema KIND [FIELD]",
		Short: "Print the JSON Schema of a kind, or describe a field",
		Long: "Print the JSON Schema for the specs of a kind. Editors use it to complete, document and check fields\n" +
			"in a spec that refers to it: \"$schema\": \"../websocket.schema.json\".\n\n" +
			"The schema has the field names, types, defaults, allowed values and bounds that drm validate uses.\n" +
			"Only drm validate checks rules that involve several fields.\n\n" +
			"With FIELD, describe that field and its nested fields.",
		Example:   "  drm schema websocket > websocket.schema.json\n  drm schema websocket buffer",
		Args:      cobra.RangeArgs(1, 2),
		ValidArgs: kinds.Names(),
		RunE: func(_ *cobra.Command, args []string) error {
			if !slices.Contains(kinds.Names(), args[0]) {
				return withExitCode(exitUsage, unknownKindError(args[0]))
			}
			schema, err := kinds.Schema(args[0])
			if err != nil {
				return withExitCode(exitError, err)
			}
			if len(args) > 1 {
				return withExitCode(exitUsage, printFields(p.stdout, schema, args[1]))
			}
			return withExitCode(exitError, printJSON(p.stdout, schema))
		},
	}
}

// printFields prints the description, allowed values and default of a schema field and of its nested fields.
func printFields(out io.Writer, schema map[string]any, field string) error {
	var text strings.Builder
	known := map[string]bool{} // a field occurs once for each type that has it
	specs.EachField(schema, func(path string, f map[string]any) {
		if !known[path] && (path == field || strings.HasPrefix(path, field+".")) {
			fmt.Fprintf(&text, "%s\n%s", path, wrapIndented(fmt.Sprint(f["description"])))
			for _, fact := range []struct{ keyword, name string }{{"enum", "one of"}, {"default", "default"}} {
				if value, err := json.Marshal(f[fact.keyword]); err == nil && f[fact.keyword] != nil {
					text.WriteString(wrapIndented(fact.name + " " + strings.Trim(strings.ReplaceAll(string(value), ",", ", "), "[]")))
				}
			}
		}
		known[path] = true
	})
	if text.Len() == 0 {
		problem := fmt.Sprintf("%s has no field %s", schema["title"], field)
		if near := nearest.Name(field, slices.Sorted(maps.Keys(known))); near != "" {
			problem += "; did you mean " + near + "?"
		}
		return errors.New(problem)
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// wrapIndented wraps text at 100 columns and indents each line.
func wrapIndented(text string) string {
	const width = 100
	var lines strings.Builder
	at := width
	for word := range strings.FieldsSeq(text) {
		if n := utf8.RuneCountInString(word) + 1; at+n > width {
			lines.WriteString("\n   ")
			at = n
		} else {
			at += n
		}
		lines.WriteString(" " + word)
	}
	return strings.TrimPrefix(lines.String(), "\n") + "\n"
}
