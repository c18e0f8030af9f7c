package main

import (
	"encoding/json"
	"errors"
	"io"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/cmd/drm/internal/specfile"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// This file has the flags that several commands share. TestSharedFlags checks that no command defines its own.

// outputFormats are the values of --output. The first two are the same.
var outputFormats = []string{"table", "text", "json", "yaml"}

// defineOutputFlag adds --output. A command only tells a table from JSON: for YAML, p.stdout converts its JSON.
func (p *process) defineOutputFlag(f *pflag.FlagSet) {
	p.output = "table"
	f.VarP(&outputFlag{word: p.output, process: p, stdout: p.stdout}, "output", "o", "output format: table (or text), json or yaml")
}

// outputFlag is the value of --output.
type outputFlag struct {
	word    string
	process *process
	stdout  io.Writer // that of process, without conversion
}

func (o *outputFlag) String() string { return o.word }
func (o *outputFlag) Type() string   { return "format" }

func (o *outputFlag) Set(s string) error {
	if err := oneOf(&o.word, outputFormats...).Set(s); err != nil {
		return err
	}
	o.process.output, o.process.stdout = "table", o.stdout
	switch s {
	case "json":
		o.process.output = "json"
	case "yaml":
		o.process.output, o.process.stdout = "json", yamlWriter{o.stdout}
	}
	return nil
}

// yamlWriter converts each write that is one JSON value to a YAML document, and passes other writes on.
type yamlWriter struct{ to io.Writer }

func (w yamlWriter) Write(value []byte) (int, error) {
	if !json.Valid(value) {
		return w.to.Write(value)
	}
	document, err := specfile.FormatYAML(value)
	if err == nil {
		_, err = w.to.Write(append([]byte("---\n"), document...))
	}
	if err != nil {
		return 0, err
	}
	return len(value), nil
}

// printsYAML reports whether --output is yaml.
func (p process) printsYAML() bool {
	_, converts := p.stdout.(yamlWriter)
	return converts
}

// defineWatchFlag adds --watch.
func defineWatchFlag(f *pflag.FlagSet, watch *bool) {
	f.BoolVarP(watch, "watch", "w", false, "keep running and print each change")
}

// limitFlag is the value of --limit: a positive number, or control.NoLimit.
type limitFlag struct {
	n       int
	wasZero bool // NoLimit was written as 0
}

// define adds the flag --limit to f, with n as its default. Its help text is "maximum number of " followed by items.
func (l *limitFlag) define(f *pflag.FlagSet, n int, items string) {
	l.n = n
	f.Var(l, "limit", "maximum number of "+items+", or all")
}

func (l *limitFlag) Type() string { return "number" }

func (l *limitFlag) String() string {
	if l.n == control.NoLimit {
		return "all"
	}
	return strconv.Itoa(l.n)
}

func (l *limitFlag) Set(s string) (err error) {
	l.n, err = control.ParseLimit(s)
	l.wasZero = s == "0"
	return err
}

// timeFlag is the value of --since and --until: a time, or a duration before now. It may be empty.
type timeFlag struct {
	text          string
	takesPosition bool             // the flag selects from the event log, so a position is accepted too
	position      *events.Position // set if text is one
}

// define adds the flag name. Its usage is purpose, followed by the accepted values.
func (t *timeFlag) define(f *pflag.FlagSet, name, purpose string) {
	f.Var(t, name, purpose+" "+t.describeValues())
}

func (t *timeFlag) describeValues() string {
	if t.takesPosition {
		return "a duration ago (10m, 2d), a time (2026-11-24T08:00:00Z) or a position (1041)"
	}
	return "a duration ago (10m, 2d) or a time (2026-11-24T08:00:00Z)"
}

func (t *timeFlag) String() string { return t.text }
func (t *timeFlag) Type() string   { return "time" }

func (t *timeFlag) Set(s string) error {
	t.text, t.position = s, nil
	if _, isTime := times.Parse(s); isTime || s == "" {
		return nil
	}
	position, err := eventlog.ParsePosition(s)
	if err != nil || !t.takesPosition {
		return errors.New("it must be " + t.describeValues())
	}
	t.position = &position
	return nil
}

// time returns the flag's time, or the zero time if the flag is empty or a position.
func (t *timeFlag) time() time.Time {
	at, _ := times.Parse(t.text)
	return at
}
