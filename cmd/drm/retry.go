package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/term"
)

func newRetry(p process) *cobra.Command {
	var (
		o    = newOperator(p)
		all  bool
		kind string
	)
	cmd := &cobra.Command{
		Use:   "retry KIND/ID... | --all",
		Short: "Try again what has failed or was given up, now",
		Long: "Try again what has failed or was given up, now instead of when its backoff ends; the count of failures begins anew.\n" +
			"It works by putting the spec again as it is, which etcdctl can do as well. What is not in trouble stays as it is;\n" +
			"what such a webhook has waiting for another attempt is tried now.",
		Example: "  drm retry websocket/btc\n  drm retry --all --kind websocket",
		RunE: func(_ *cobra.Command, args []string) error {
			keys, err := o.parseKeys(args)
			switch {
			case err != nil:
				return err
			case all == (len(keys) > 0):
				return exits(exitUsage, errors.New("name the resources, such as websocket/btc, or all of them by --all"))
			case kind != "" && !all:
				return exits(exitUsage, errors.New("--kind goes with --all"))
			}
			return o.do(func(ctx context.Context) error {
				if all {
					return o.retryAll(ctx, kind)
				}
				return o.retry(ctx, keys)
			})
		},
	}
	o.define(cmd.Flags())
	cmd.Flags().BoolVar(&all, "all", false, "all that is in trouble")
	cmd.Flags().StringVar(&kind, "kind", "", "of --all, only those of this kind")
	return cmd
}

func (o *operator) retry(ctx context.Context, keys []cluster.Key) error {
	for _, key := range keys {
		result, err := o.control.Retry(ctx, key)
		if err != nil {
			return o.suggestIfMissing(ctx, key, err)
		}
		if err := o.printRetry(result); err != nil {
			return err
		}
	}
	return nil
}

func (o *operator) retryAll(ctx context.Context, kind string) error {
	retried, err := o.control.RetryAll(ctx, kind)
	for _, result := range retried {
		err = cmp.Or(err, o.printRetry(result))
	}
	if err == nil && len(retried) == 0 {
		_, err = fmt.Fprintln(o.stdout, "nothing is in trouble that could be tried again")
	}
	return err
}

func (o *operator) printRetry(r control.Retry) error {
	said := "is not in trouble"
	switch s := r.Status; {
	case r.Events > 0:
		said += fmt.Sprintf("; events that waited for another attempt, and are tried now: %d", r.Events)
	case s == nil:
	case r.Retried:
		said = fmt.Sprintf("is tried again; it was %s on %s: %s", s.State, s.Node, s.Error)
	case s.Error != "":
		said = "is not tried again, since its newest spec is invalid; put one that is right: " + s.Error
	default:
		said = "is done; to run it again, change its spec, or remove it and put it again"
	}
	_, err := fmt.Fprintln(o.stdout, r.Key, term.Plain(said))
	return err
}
