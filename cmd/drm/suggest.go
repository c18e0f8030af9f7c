package main

import (
	"fmt"
	"slices"
	"strings"
)

// foreignCommands lists commands of kubectl, docker, etcdctl and systemctl, with the drm commands that do their work.
var foreignCommands = []struct{ words, commands string }{
	{"list ls ps watch", "get"},
	{"rm del destroy", "remove"},
	{"create add set", "put apply"},
	{"update patch replace", "edit put apply"},
	{"diff", "apply"},
	{"status info cluster-info", "get nodes doctor"},
	{"show inspect", "describe"},
	{"logs log attach", "tail history"},
	{"stats", "top"},
	{"stop disable suspend", "pause"},
	{"start", "resume run"},
	{"unpause enable", "resume"},
	{"rollout", "restart"},
	{"up serve", "run dev"},
	{"node member members", "nodes"},
	{"health endpoint alarm", "doctor healthcheck"},
	{"check lint", "validate doctor"},
	{"lock elect cron", "exec"},
}

// checkForeignCommand returns an error with suggestions if word is another tool's command. cobra would suggest by
// spelling: run for rm, and test for list.
func checkForeignCommand(word string) error {
	for _, f := range foreignCommands {
		if slices.Contains(strings.Fields(f.words), word) {
			return fmt.Errorf("unknown command %q for \"drm\"\n\nDid you mean this?\n\t%s\n", //nolint:staticcheck,revive // cobra's format
				word, strings.ReplaceAll(f.commands, " ", "\n\t"))
		}
	}
	return nil
}

// foreignKinds has the end of an error message for words that users of kubectl give as a kind, in the singular.
var foreignKinds = map[string]string{
	"node":     "; to list the nodes, use drm nodes",
	"resource": "; to list all resources, use drm get without an argument",
}
