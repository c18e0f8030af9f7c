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
	kind, output := "", "text"
	cmd := &cobra.Command{
		Use:   "validate FILE...",
		Short: "Say what is wrong with specs, without a cluster",
		Long: "Say what is wrong with specs, as the nodes would: fields, values and expressions. Nothing is connected to, and files that a spec\n" +
			"names are not read. The file - is the standard input. Without --kind, the kind is the name of the file or of its directory, up to a\n" +
			"dot or a hyphen: redis-stream.json and redis/orders.json are of the kind redis.\n\n" +
			"With -o json, each mistake has its line, column, field and problem.",
		Example: "  drm validate --kind websocket trades.json\n  drm validate resources/*/*.json\n" +
			"  etcdctl get --print-value-only /drm/resources/websocket/trades | drm validate --kind websocket -",
		Args: cobra.MinimumNArgs(1),
		RunE: func(_ *cobra.Command, files []string) error {
			if kind != "" && !slices.Contains(kinds.Names(), kind) {
				return exits(exitUsage, unknownKind(kind))
			}
			if slices.Contains(files, "-") {
				p.await("the spec")
			}
			wrong := 0
			all := make([]specfile.Result, len(files))
			for i, file := range files {
				v := specfile.Validate(file, kind, p.stdin)
				if all[i] = v; !v.Valid {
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
				return exits(exitError, fmt.Errorf("%d of %d specs are wrong", wrong, len(files)))
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&kind, "kind", "", "what the specs are of: "+strings.Join(kinds.Names(), ", "))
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
