package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/specfile"
)

func newPut(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "put KIND/ID [SPEC]",
		Short: "Put a resource, or change it",
		Long: "Put a resource for nodes to hold, or give it another spec, in the place of whatever it has. The spec is JSON or YAML, and\n" +
			"without SPEC it is the standard input. One of a kind that drm knows is refused if it is wrong, as drm validate says it.",
		Example: "  drm put websocket/trades '{\"url\":\"wss://stream.example.com/ws\"}'\n  drm put websocket/trades < trades.yaml",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := o.keyOf(args[0])
			if err != nil {
				return err
			}
			text := []byte(strings.Join(args[1:], ""))
			if len(args) == 1 {
				p.await("the spec")
				if text, err = specfile.Read("-", p.stdin); err != nil {
					return exits(exitError, fmt.Errorf("read spec: %w", err))
				}
			}
			spec, wrong := specfile.Check(key.Kind, key.String(), text)
			if wrong != nil {
				return exits(exitError, errors.Join(wrong...))
			}
			return o.do(func(ctx context.Context) error {
				if err := o.control.Put(ctx, key, spec); err != nil {
					return err
				}
				_, err := fmt.Fprintf(o.stdout, "%s is put\n", key)
				return err
			})
		},
	}
	o.define(cmd.Flags())
	return cmd
}
