package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/specfile"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/nearest"
)

func newValidate(p process) *cobra.Command {
	reader, output := specfile.Reader{Stdin: p.stdin, Offline: true}, "text"
	cmd := &cobra.Command{
		Use:   "validate DIR|FILE|-...",
		Short: "Check specs without a cluster",
		Long: "Check the files and directories that drm apply takes, in JSON or YAML: fields, values and expressions. Nothing is connected to,\n" +
			"and files that a spec names are not read. The file - is the standard input.\n\n" +
			"A file that is named on the command line may also get its kind from --kind, or from its name up to a dot or hyphen, as in\n" +
			"redis-stream.json. With -o json, each mistake has its line, column, field and problem.",
		Example: "  drm validate specs/\n  drm validate --kind websocket trades.json\n" +
			"  etcdctl get --print-value-only /drm/resources/websocket/trades | drm validate --kind websocket -",
		Args: cobra.MinimumNArgs(1),
		RunE: func(_ *cobra.Command, files []string) error {
			if kind := reader.Kind; kind != "" && !slices.Contains(kinds.Names(), kind) {
				return exits(exitUsage, unknownKind(kind))
			}
			if slices.Contains(files, "-") {
				p.await("the spec")
			}
			all, specs, wrong := reader.Read(files), 0, 0
			for _, v := range all {
				if !v.Skipped {
					specs++
				}
				if !v.Valid {
					wrong++
				}
				if output == "text" {
					fmt.Fprint(p.stdout, v)
				}
			}
			if output == "json" {
				if err := printJSON(p.stdout, all); err != nil {
					return exits(exitError, err)
				}
			}
			if wrong > 0 {
				return exits(exitError, fmt.Errorf("%d of %d specs are wrong", wrong, specs))
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&reader.Kind, "kind", "", "what the specs are of: "+strings.Join(kinds.Names(), ", "))
	cmd.Flags().Var((*list)(&reader.CustomKinds), "custom-kinds", "directory names that are kinds of your own programs")
	cmd.Flags().VarP(oneOf(&output, "text", "json"), "output", "o", "how to print it: text or json")
	return cmd
}

func unknownKind(kind string) error {
	say := fmt.Sprintf("there is no kind %q; there are %s", kind, strings.Join(kinds.Names(), ", "))
	if near := nearest.Name(kind, kinds.Names()); near != "" {
		say += fmt.Sprintf("; did you mean %q?", near)
	}
	return errors.New(say)
}
