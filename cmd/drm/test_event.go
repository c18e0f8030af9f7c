package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/term"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/state"
)

func newTest(p process) *cobra.Command {
	o := newOperator(p)
	var event webhook.TestEvent
	var data string
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "test KIND/ID",
		Short: "Send a test event to one webhook and print the receiver's answer",
		Long: "Send a test event to one webhook and print the receiver's answer. The node that holds the webhook sends it, with the webhook's\n" +
			"credentials, signature and transform, and the header drm-test: true. The event is not published, filtered or retried, and a disabled\n" +
			"webhook sends it too. The exit code is 1 if the receiver did not take it.",
		Example: "  drm test webhook/shop\n  drm test webhook/shop --type order.paid --data '{\"amount\": 12}'",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := o.keyOfKind(args[0], webhook.Kind, "deliver events")
			if err != nil {
				return err
			}
			if event.Data = json.RawMessage(data); !json.Valid(event.Data) {
				return exits(exitUsage, errors.New(`--data is not JSON; put text in double quotes, such as '"hello"'`))
			}
			return o.do(func(ctx context.Context) error { return o.sendTestEvent(ctx, key, event, timeout) })
		},
	}
	f := cmd.Flags()
	o.define(f)
	o.defineOutput(f)
	f.StringVar(&event.Type, "type", "drm.test", "the event's type")
	f.StringVar(&data, "data", `{"test":true}`, "the event's data, as JSON")
	f.DurationVar(&timeout, "timeout", 20*time.Second, "how long to wait for the holder and the receiver")
	return cmd
}

// sendTestEvent prints the receiver's answer, and returns an error unless the receiver took the event.
func (o *operator) sendTestEvent(ctx context.Context, key cluster.Key, event webhook.TestEvent, timeout time.Duration) error {
	h, err := o.report(ctx, key)
	if err != nil {
		return err
	}
	if h.Pending != nil && h.Pending.Reason != cluster.UnheldWaiting {
		return fmt.Errorf("nothing was sent: nobody holds %s: %s", key, h.Reason())
	}
	within, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	result, err := o.webhooks().Test(within, key.ID, event)
	switch {
	case errors.Is(err, state.ErrUnanswered):
		return o.undone(ctx, key, err)
	case err != nil:
		return err
	case o.output == "json":
		err = o.print(result, nil)
	default:
		rows := [][]string{{"event", result.ID}, {"status", status(result.Status)}, {"took", result.Took}, {"answer", result.Response}}
		_, err = o.stdout.Write(o.prose(rows))
	}
	if err == nil && !result.Delivered {
		err = errors.New("not delivered: " + term.Plain(result.Error))
	}
	return err
}
