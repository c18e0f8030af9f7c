package main

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/kinds"
)

// completionTimeout limits how long shell completion waits for etcd. After that, typing the name is faster.
const completionTimeout = 2 * time.Second

// argCompleters maps commands to the function that lists their possible arguments from etcd.
var argCompleters = []struct {
	commands []string
	names    func(ctx context.Context, o *operator, typed string) ([]string, error)
}{
	{[]string{"get", "describe", "remove", "pause", "resume"}, resourceAndScheduleNames},
	{[]string{"explain", "history", "edit", "retry", "restart", "tail", "send", "deliveries", "replay", "drop"}, resourceNames},
	{[]string{"trigger"}, triggerNames},
	{[]string{"cordon", "uncordon", "drain"}, nodeNames},
	{[]string{"publish", "events"}, topicNames},
}

// registerCompletions sets up shell completion for the arguments and flag values of all commands.
func registerCompletions(root *cobra.Command, p process) {
	flagValues := map[string][]string{"kind": kinds.Names(), "state": control.StateWords(), "output": outputFormats}
	for _, cmd := range root.Commands() {
		for _, n := range argCompleters {
			if slices.Contains(n.commands, cmd.Name()) {
				cmd.ValidArgsFunction = p.newCompleter(root, n.names)
			}
		}
		if cmd.Name() == "schema" {
			cmd.ValidArgsFunction = completeChoices(kinds.Names())
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			values := flagValues[f.Name]
			if c, ok := f.Value.(*choiceFlag); ok {
				values = c.words
			}
			if values != nil {
				_ = cmd.RegisterFlagCompletionFunc(f.Name, completeChoices(values)) // cannot fail: the flag belongs to cmd
			}
		})
	}
}

// completeChoices returns a completion function for a fixed list of values.
func completeChoices(all []string) cobra.CompletionFunc {
	return func(_ *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return filterByPrefix(all, typed), cobra.ShellCompDirectiveNoFileComp
	}
}

func filterByPrefix(all []string, typed string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return !strings.HasPrefix(s, typed) })
}

// newCompleter returns a completion function that gets its candidates by calling names. It connects to etcd with the
// flags typed so far and the environment. On any error it offers no candidates.
func (p process) newCompleter(root *cobra.Command, names func(context.Context, *operator, string) ([]string, error)) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		const none = cobra.ShellCompDirectiveNoFileComp
		o, own := newOperator(p), pflag.NewFlagSet("", pflag.ContinueOnError)
		o.defineFlags(own)
		if len(args) > 0 && cmd.Args != nil && cmd.Args(cmd, append(args, typed)) != nil || bindFlags(cmd.Flags(), parseEnv(p.env), knownVariables(root)) != nil {
			return nil, none
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Changed && own.Lookup(f.Name) != nil {
				_ = own.Set(f.Name, f.Value.String()) // the value has been parsed successfully before
			}
		})
		cfg, err := o.etcdConfig(slog.New(slog.DiscardHandler))
		if err != nil {
			return nil, none
		}
		o.control, err = o.dial(cfg)
		if err != nil {
			return nil, none
		}
		defer o.control.Close()
		ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
		defer cancel()
		found, err := names(ctx, o, typed)
		if err != nil {
			return nil, none
		}
		found = slices.DeleteFunc(filterByPrefix(found, typed), func(name string) bool { return slices.Contains(args, name) })
		if slices.ContainsFunc(found, func(name string) bool { return strings.HasSuffix(name, "/") }) {
			return found, none | cobra.ShellCompDirectiveNoSpace
		}
		return found, none
	}
}

// resourceNames returns the kinds in use as "KIND/" or, once typed contains a slash, the resources of that kind.
func resourceNames(ctx context.Context, o *operator, typed string) ([]string, error) {
	kind, _, chosen := strings.Cut(typed, "/")
	keys, err := o.control.ResourceKeys(ctx)
	var names []string
	for _, key := range keys {
		if !chosen {
			names = append(names, key.Kind+"/")
		} else if key.Kind == kind {
			names = append(names, key.String())
		}
	}
	return slices.Compact(names), err
}

// scheduleNames returns "schedule/" if there are any or, once typed contains a slash, the schedules.
func scheduleNames(ctx context.Context, o *operator, typed string) ([]string, error) {
	names, err := o.control.ScheduleNames(ctx)
	for i, name := range names {
		if names[i] = "schedule/"; strings.Contains(typed, "/") {
			names[i] += name
		}
	}
	return slices.Compact(names), err
}

func resourceAndScheduleNames(ctx context.Context, o *operator, typed string) ([]string, error) {
	schedules, _ := scheduleNames(ctx, o, typed) // a role may cover only resources
	resources, err := resourceNames(ctx, o, typed)
	return append(resources, schedules...), err
}

func triggerNames(ctx context.Context, o *operator, typed string) ([]string, error) {
	names, err := resourceAndScheduleNames(ctx, o, typed)
	return slices.DeleteFunc(names, func(name string) bool {
		kind, _, _ := strings.Cut(name, "/")
		return kind != "schedule" && !control.IsPolled(kind)
	}), err
}

func nodeNames(ctx context.Context, o *operator, _ string) ([]string, error) {
	return o.control.NodeIDs(ctx)
}

func topicNames(ctx context.Context, o *operator, _ string) ([]string, error) {
	return o.control.Topics(ctx)
}
