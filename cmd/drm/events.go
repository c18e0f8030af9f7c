package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cmd/drm/internal/specfile"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// publishResult is the JSON output of drm publish for one event.
type publishResult struct {
	ID        string `json:"id"`
	Position  string `json:"position"`
	Duplicate bool   `json:"duplicate"`
}

func newPublish(p process) *cobra.Command {
	var (
		o          = newOperator(p)
		e          events.Event
		id         string
		data, file string
	)
	cmd := &cobra.Command{
		Use:   "publish TOPIC",
		Short: "Publish events to a topic",
		Long: "Publish one event with the data from --data or --file, or one event for each line of standard input.\n" +
			"A JSON object or array that spans several lines, as jq prints it, is one event. Data that is valid\n" +
			"JSON is published as JSON, and other data as text or bytes. But a line that begins like a JSON object\n" +
			"or array must be valid JSON, and if the first line does, so must all.\n\n" +
			"The command returns when etcd has stored the events. With --id it is idempotent: the event is\n" +
			"published only once. A line that can't be published does not stop the others, but the exit code is\n" +
			"then 1.",
		Example: "  drm publish orders --data '{\"n\":1}' --id order-1 --type order.paid\n  tail -f events.jsonl | drm publish orders",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			e.Topic = args[0]
			e.SetID(id)
			lines := !cmd.Flags().Changed("data") && file == ""
			switch {
			case cmd.Flags().Changed("data") && file != "":
				return withExitCode(exitUsage, errors.New("give --data or --file, not both"))
			case lines && e.ID != "":
				return withExitCode(exitUsage, errors.New("--id requires --data or --file, because each line of standard input is a separate event"))
			case events.CheckTopic(e.Topic) != nil:
				return withExitCode(exitUsage, events.CheckTopic(e.Topic))
			}
			e.Data = []byte(data)
			if file != "" {
				var err error
				e.Data, err = specfile.Read(file, p.stdin)
				if err != nil {
					return withExitCode(exitUsage, fmt.Errorf("read event: %w", err))
				}
				e.Data = text.OrBytes(e.Data)
			}
			return o.withEtcd(func(ctx context.Context) error {
				if !lines {
					return errors.Join(o.publish(ctx, []events.Event{e})...)
				}
				p.promptStdin("one event per line")
				return o.publishLines(ctx, e, p.stdin)
			})
		},
	}
	o.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	cmd.Flags().StringVar(&data, "data", "", "the event's data")
	cmd.Flags().StringVarP(&file, "file", "f", "", "file with the event's data")
	cmd.Flags().StringVar(&id, "id", "", "event ID, for deduplication (default: generated)")
	cmd.Flags().StringVar(&e.Type, "type", "", "the event's type (default: the topic)")
	cmd.Flags().StringVar(&e.Source, "source", "", "the event's source")
	cmd.Flags().StringVar(&e.Subject, "subject", "", "the event's subject")
	return cmd
}

// maxBatchLines is the largest number of input lines that are published in one batch.
const maxBatchLines = 100

// publishLines publishes one event for each line of input, with the attributes of template, until the input ends. An
// invalid line is reported and does not stop the others.
func (o *operator) publishLines(ctx context.Context, template events.Event, input io.Reader) error {
	lines := make(chan text.Line, maxBatchLines)
	go readLines(ctx, input, lines) // may outlive this call: a terminal read cannot be interrupted
	total, failed := 0, 0
	for {
		select {
		case line, more := <-lines:
			if !more {
				if failed > 0 {
					return fmt.Errorf("%s not published, and %d published; repeat only the lines that the errors above name", terminal.Count(failed, "event"), total-failed)
				}
				return nil
			}
			batch := collectBatch(line, lines)
			total += len(batch)
			n, err := o.publishBatch(ctx, template, batch)
			if failed += n; err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// readLines sends each record of input to lines, and closes the channel at the end of the input or of ctx. If the
// first record is a JSON object or array, or a part of one, every record that isn't JSON gets an error.
func readLines(ctx context.Context, input io.Reader, lines chan<- text.Line) {
	defer close(lines)
	isFirst, needsJSON := true, false
	for line := range text.Records(input, eventlog.MaxBytes) {
		if isFirst && (line.IsJSON || line.Err == nil) {
			isFirst, needsJSON = false, line.IsJSON || isEndOfObject(line.Text)
		}
		if needsJSON && line.Err == nil && !scan.Valid(line.Text) {
			line.Err = fmt.Errorf("line %d is not valid JSON, but the input is JSON Lines; publish text separately", line.Number)
		}
		select {
		case lines <- line:
		case <-ctx.Done():
			return
		}
	}
}

// isEndOfObject reports whether line ends with a brace that it doesn't open, as the first line of tail -c does.
func isEndOfObject(line []byte) bool {
	return bytes.HasSuffix(line, []byte("}")) && bytes.Count(line, []byte("}")) > bytes.Count(line, []byte("{"))
}

// collectBatch returns line and the lines that are already queued behind it, up to maxBatchLines. It does not block.
func collectBatch(line text.Line, lines <-chan text.Line) []text.Line {
	all := []text.Line{line}
	for len(all) < maxBatchLines {
		select {
		case line, more := <-lines:
			if !more {
				return all
			}
			all = append(all, line)
		default:
			return all
		}
	}
	return all
}

// publishBatch publishes lines, prints an error for each rejected one, and returns how many were rejected. A non-nil
// err is an etcd failure, after which the caller must stop.
func (o *operator) publishBatch(ctx context.Context, template events.Event, lines []text.Line) (failed int, err error) {
	var es []events.Event
	var numbers []int
	for _, line := range lines {
		if line.Err != nil {
			failed++
			fmt.Fprintf(o.stderr, "drm: %s\n", text.EscapeControls(line.Err.Error()))
			continue
		}
		template.Data = line.Text
		es, numbers = append(es, template), append(numbers, line.Number)
	}
	for i, err := range o.publish(ctx, es) {
		switch {
		case err == nil:
		case errors.Is(err, events.ErrInvalid), errors.Is(err, events.ErrTooLarge), errors.Is(err, events.ErrConflict):
			failed++
			fmt.Fprintf(o.stderr, "drm: line %d: %s\n", numbers[i], text.EscapeControls(err.Error()))
		default:
			return failed, fmt.Errorf("line %d: %w", numbers[i], err)
		}
	}
	return failed, nil
}

// publish publishes es and prints the ID and position of each published event. It returns one error, or nil, for each
// element of es.
func (o *operator) publish(ctx context.Context, es []events.Event) []error {
	for i := range es {
		es[i].ContentType = cloudevent.ContentOf("", es[i].Data)
	}
	failed := make([]error, len(es))
	for i, r := range o.control.Publish(ctx, es) {
		failed[i] = r.Err
		if r.Err != nil {
			continue
		}
		if o.output == "json" {
			line, err := json.Marshal(publishResult{r.ID, r.At.String(), r.Duplicate})
			failed[i] = err
			if err == nil {
				fmt.Fprintf(o.stdout, "%s\n", line)
			}
			continue
		}
		msg := r.ID + "  " + r.At.String()
		if r.Duplicate {
			msg += "  already published"
		}
		fmt.Fprintln(o.stdout, msg)
	}
	return failed
}

func newEvents(p process) *cobra.Command {
	var (
		o     = newOperator(p)
		after string
		limit limitFlag
	)
	cmd := &cobra.Command{
		Use:   "events TOPIC",
		Short: "List the events of a topic",
		Long: "List the latest events of a topic, or the first events after a position, in log order. The table\n" +
			"shows the start of each event's data; -o json prints whole events. Output is limited to 4 MiB.",
		Example: "  drm events orders\n  drm events orders --after 1041 --limit 100 -o json | jq -c '.[].data'",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := events.CheckTopic(args[0]); err != nil {
				return withExitCode(exitUsage, err)
			}
			var from *events.Position
			if cmd.Flags().Changed("after") {
				at, err := eventlog.ParsePosition(after)
				if err != nil {
					return withExitCode(exitUsage, err)
				}
				from = &at
			}
			return o.withEtcd(func(ctx context.Context) error { return o.printEvents(ctx, args[0], from, limit.n) })
		},
	}
	o.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	cmd.Flags().StringVar(&after, "after", "", "start after this position, as printed by drm publish; 0 for the oldest event (default: the latest events)")
	limit.define(cmd.Flags(), 20, "events to show")
	return cmd
}

// printEvents prints up to limit events of a topic: the first ones after the given position, or the latest if after is
// nil.
func (o *operator) printEvents(ctx context.Context, topic string, after *events.Position, limit int) error {
	found, err := o.control.Events(ctx, topic, after, limit)
	if err != nil {
		return err
	}
	rows := [][]string{{"POSITION", "TIME", "TYPE", "DATA"}}
	for _, e := range found.Events {
		eventTime := ""
		if !e.Time.IsZero() {
			eventTime = e.Time.UTC().Format(time.RFC3339)
		}
		rows = append(rows, []string{e.At.String(), eventTime, e.Type, previewData(e.Data)})
	}
	n := len(found.Events)
	if n == 0 {
		fmt.Fprintf(o.stderr, "drm: topic %s has no events in that range; add one with drm publish %[1]s\n", topic)
	}
	if found.Cut {
		defer fmt.Fprintln(o.stderr, "drm: older events don't fit into 4 MiB; list them with --after 0")
	}
	if found.More && n > 0 {
		defer fmt.Fprintf(o.stderr, "drm: there are more events; list them with --after %s\n", found.Events[n-1].At)
	}
	return o.print(append([]events.Event{}, found.Events...), rows)
}

// previewData returns the start of an event's data for a table cell, or its size if it is not UTF-8.
func previewData(data []byte) string {
	if !utf8.Valid(data) {
		return fmt.Sprintf("%d bytes", len(data))
	}
	return terminal.Truncate(string(data), 60)
}
