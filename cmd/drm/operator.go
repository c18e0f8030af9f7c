package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/internal/term"
	"github.com/drm-cluster/drm/internal/text"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/webhook"
)

// operator is what the commands share with which people look at a cluster and tell it what to do. They work on etcd
// alone, so that they need not reach any node.
type operator struct {
	etcdSettings
	process
	control *control.Etcd // while a command runs
	output  string        // table or json
}

func newOperator(p process) *operator {
	return &operator{process: p, etcdSettings: etcdSettings{env: variables(p.env)}}
}

// define adds the flags of etcd.
func (o *operator) define(f *pflag.FlagSet) {
	o.etcdSettings.define(f)
	f.StringVar(&o.envFile, envFileFlag, "", "file of DRM_ variables")
}

// defineOutput adds the choice of how data is printed.
func (o *operator) defineOutput(f *pflag.FlagSet) {
	o.output = "table"
	f.VarP(oneOf(&o.output, "table", "json"), "output", "o", "how to print it: table or json")
}

// do runs a command while etcd can be reached and nobody asks the process to end.
func (o *operator) do(f func(context.Context) error) error {
	log := slog.New(logs.New(o.stderr, "text", slog.LevelWarn))
	cfg, err := o.etcd(log)
	if err != nil {
		return exits(exitConfig, err)
	}
	if o.control, err = o.dial(cfg); err != nil {
		return exits(exitConfig, err)
	}
	defer o.control.Close()
	return o.interruptible(func(ctx context.Context) error {
		if err := reached(ctx, o.control.Ping(ctx), cfg); err != nil {
			return err
		}
		err := f(ctx)
		var coded *codedError
		switch {
		case err == nil, errors.As(err, &coded):
			return err
		case errors.Is(err, lease.ErrAlarm):
			return exits(exitUnreachable, err)
		case errors.Is(err, cluster.ErrRefused):
			return exits(exitConfig, err)
		}
		return exits(exitError, err)
	})
}

// dial connects to etcd, with the built-in kinds.
func (o *operator) dial(cfg lease.Config) (*control.Etcd, error) {
	return control.Dial(cfg, control.EtcdOptions{
		OnAlarm: func(alarm error) { o.warn(alarm.Error()) },
		Kind: func(store *lease.Store, name string) (kind control.Kind) {
			if slices.Contains(kinds.Names(), name) {
				kind.Check = func(spec json.RawMessage) error { return kinds.Check(name, spec) }
			}
			if name == webhook.Kind {
				kind.Retry = webhook.NewOperator(store).Retry
			}
			return kind
		},
	})
}

// webhooks returns the operations on the deliveries of webhooks.
func (o *operator) webhooks() *webhook.Operator { return webhook.NewOperator(o.control.Store()) }

// warn prints each warning as a line of the standard error.
func (p process) warn(warnings ...string) {
	for _, w := range warnings {
		fmt.Fprintf(p.stderr, "drm: %s\n", term.Plain(w))
	}
}

// print writes data: as JSON, or as a table whose rows are of cells.
func (o *operator) print(data any, rows [][]string) error {
	if o.output == "json" {
		return printJSON(o.stdout, data)
	}
	_, err := o.stdout.Write(o.table(rows))
	return err
}

// printJSON writes data for programs and people: whatever it holds, nothing in it does anything to a terminal.
func printJSON(w io.Writer, data any) error {
	var encoded bytes.Buffer
	encoder := json.NewEncoder(&encoded)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(data); err != nil {
		return err
	}
	_, err := io.WriteString(w, text.Visible(encoded.String(), '\n'))
	return err
}

func number(n int64) string { return strconv.FormatInt(n, 10) }
