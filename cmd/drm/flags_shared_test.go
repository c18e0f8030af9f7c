package main

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/internal/control"
)

// walkCommands calls visit for cmd and all commands below it.
func walkCommands(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, sub := range cmd.Commands() {
		walkCommands(sub, visit)
	}
}

// Every command that has one of the shared flags, or its letter, uses the one implementation of it.
func TestSharedFlags(t *testing.T) {
	watch := pflag.NewFlagSet("", pflag.ContinueOnError)
	defineWatchFlag(watch, new(bool))
	const moments = "10m 1h30m 2d 1d12h 0 2026-11-24T08:00:00Z 2026-11-24T08:00:00.5+01:00"
	for _, shared := range []struct {
		name, letter      string
		value             pflag.Value
		accepted, refused string
	}{
		{"output", "o", &outputFlag{}, "table text json yaml", "wide JSON"},
		{"watch", "w", watch.Lookup("watch").Value, "true false", "json"},
		{"limit", "", &limitFlag{}, "1 20001 10_000 0 -1 all 9223372036854775807", "some 1.5"},
		{"since", "", &timeFlag{}, moments, "yesterday 2026-11-24 1w"},
		{"until", "", &timeFlag{}, moments, "yesterday 2026-11-24 1w"},
	} {
		found := 0
		walkCommands(newRoot(process{}), func(cmd *cobra.Command) {
			cmd.Flags().VisitAll(func(f *pflag.Flag) {
				if f.Name != shared.name && (shared.letter == "" || f.Shorthand != shared.letter) {
					return
				}
				found++
				if f.Name != shared.name || f.Shorthand != shared.letter || reflect.TypeOf(f.Value) != reflect.TypeOf(shared.value) {
					t.Errorf("%s defines its own --%s; use the --%s of flags_shared.go", cmd.CommandPath(), f.Name, shared.name)
				}
				for values, want := range map[string]bool{shared.accepted: true, shared.refused: false} {
					for value := range strings.FieldsSeq(values) {
						if err := f.Value.Set(value); (err == nil) != want {
							t.Errorf("%s --%s %s: error %v, want it accepted: %v", cmd.CommandPath(), f.Name, value, err, want)
						}
					}
				}
			})
		})
		if found == 0 {
			t.Errorf("no command has --%s", shared.name)
		}
	}
	walkCommands(newRoot(process{}), func(cmd *cobra.Command) {
		if cmd.Flags().Lookup("follow") != nil && cmd.Flags().Lookup("watch") == nil {
			t.Errorf("%s has --follow, want --watch too", cmd.CommandPath())
		}
	})
}

func TestTimeFlag(t *testing.T) {
	v := &deliveriesCommand{}
	if err := v.since.Set("2d"); err != nil || time.Since(v.startTime()) < 48*time.Hour || v.startTime().IsZero() {
		t.Errorf("2d is %v: %v", v.startTime(), err)
	}
	if err := v.since.Set("0"); err != nil || !v.startTime().IsZero() {
		t.Errorf("drm deliveries --since 0 starts at %v, want everything: %v", v.startTime(), err)
	}
	if v.since.Set("30") == nil {
		t.Error("a number without a unit is accepted, although the flag takes no position")
	}
}

func FuzzLimitFlag(f *testing.F) {
	for _, text := range []string{"all", "0", "-1", "20", "0x10", "9223372036854775807"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var first, second limitFlag
		if first.Set(text) == nil && (first.n < 1 || first.n > control.NoLimit || second.Set(first.String()) != nil || second.n != first.n) {
			t.Errorf("%q is read as %d, and after printing as %d", text, first.n, second.n)
		}
	})
}

// A word of another tool hides no command of drm, and suggests only commands that exist.
func TestForeignCommands(t *testing.T) {
	root := newRoot(process{})
	for _, f := range foreignCommands {
		for words, want := range map[string]bool{f.words: false, f.commands: true} {
			for word := range strings.FieldsSeq(words) {
				if _, _, err := root.Find([]string{word}); (err == nil) != want {
					t.Errorf("drm %s: error %v, want it to be a command: %v", word, err, want)
				}
			}
		}
	}
}
