// Command drm runs and operates a cluster in which each resource is held by exactly one live node.
//
// This package parses flags and environment variables, formats output and maps errors to exit codes. It is the only
// package that depends on all others. "drm run" runs one node, and "drm dev" a local cluster for experiments.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	_ "golang.org/x/crypto/x509roots/fallback" // CAs for systems that have none, such as an image that contains only drm

	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/footprint"
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == "exec" {
		footprint.PostponeGC()
	}
	signals, ignored := catchSignals()
	os.Exit(run(process{env: os.Environ(), stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr, signals: signals, ignored: ignored}, os.Args[1:]))
}

// process is the environment, streams and signals that a command may use. Tests supply their own.
type process struct {
	env            []string
	stdin          io.Reader
	stdout, stderr io.Writer
	signals        chan os.Signal
	ignored        []os.Signal // signals that were ignored when the process started
	output         string      // table or json, as --output selects
}

// promptStdin prompts for the named input if standard input is a terminal, where the command would otherwise seem to
// hang.
func (p process) promptStdin(input string) {
	if terminal.File(p.stdin) != nil {
		fmt.Fprintf(p.stderr, "drm: enter %s, then press Ctrl-D\n", input)
	}
}

// catchSignals subscribes to SIGHUP, SIGINT and SIGTERM, and returns which of them were ignored before. main calls it
// first, so that a SIGHUP during startup does not kill drm.
//
// SIGPIPE is caught and not ignored: a closed output then does not terminate drm, and child processes still get the
// default action.
func catchSignals() (signals chan os.Signal, ignored []os.Signal) {
	signals = make(chan os.Signal, 16)
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM} {
		if signal.Ignored(s) {
			ignored = append(ignored, s)
		}
		signal.Notify(signals, s)
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	return signals, ignored
}

// run executes one command line and returns the exit code of the process.
func run(p process, args []string) int {
	p.stdout, p.stderr = terminal.Escape(p.stdout), terminal.Escape(p.stderr)
	root := newRoot(p)
	cmd, err := execute(root, args, p.env)
	var e *codedError
	switch {
	case err == nil:
		return exitOK
	case !errors.As(err, &e): // an error without a code is a usage error
		fmt.Fprintf(p.stderr, "drm: %s\n", err)
		if cmd.Runnable() {
			fmt.Fprintf(p.stderr, "Usage: %s\n", cmd.UseLine())
		}
		fmt.Fprintf(p.stderr, "Run \"%s --help\" for more.\n", cmd.CommandPath())
		if code, err := strconv.Atoi(cmd.Annotations[usageCodeAnnotation]); err == nil {
			return code
		}
		return exitUsage
	case e.err != nil && !isBrokenPipe(e.err):
		p.printError(cmd, e.err)
	}
	return e.code
}

// execute executes root with args, and returns the command that they name.
func execute(root *cobra.Command, args, env []string) (*cobra.Command, error) {
	if len(args) > 0 {
		if err := checkForeignCommand(args[0]); err != nil {
			return root, err
		}
		if args[0] == "--version" {
			args = append([]string{"version"}, args[1:]...)
		}
	}
	root.SetArgs(args)
	return bindAndExecute(root, env)
}

// daemonAnnotation marks the commands that must exit even if their standard error is blocked.
const daemonAnnotation = "daemon"

// printError prints the error that cmd returned. For a daemon, it waits at most one second for the write.
func (p process) printError(cmd *cobra.Command, err error) {
	if cmd.Annotations[daemonAnnotation] != "" {
		p.printLine(err.Error())
		return
	}
	fmt.Fprintf(p.stderr, "drm: %s\n", err)
}

// printLine prints a line to standard error, and waits at most one second for the write.
func (p process) printLine(line string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = callback.Await(ctx, "standard error", func() error {
		_, err := fmt.Fprintf(p.stderr, "drm: %s\n", line)
		return err
	})
}

// isBrokenPipe reports whether err is EPIPE on a file, as when the output is piped to head.
func isBrokenPipe(err error) bool {
	var file *fs.PathError // excludes EPIPE on a network connection
	return errors.As(err, &file) && errors.Is(err, syscall.EPIPE)
}

// newRoot returns the root command with all subcommands and help topics.
func newRoot(p process) *cobra.Command {
	root := &cobra.Command{
		Use:   "drm",
		Short: "Leaderless failover and work distribution on etcd",
		Long: "drm provides leaderless failover and work distribution on etcd. It runs each resource (a websocket,\n" +
			"webhook, HTTP poll or Redis stream) on exactly one live node of a cluster. Resources are keys in\n" +
			"etcd. Nodes claim them, and take them over when a node dies.",
		Example: "  drm dev --demo                                                         # start a local demo cluster\n" +
			"  drm run --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379          # start a node\n" +
			"  drm put websocket/a '{\"url\":\"wss://example.com/\"}'                     # create a resource",
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetOut(p.stdout)
	root.SetErr(p.stderr)
	root.SetFlagErrorFunc(suggestFlag)
	root.SetUsageFunc(withFlagGroups(root.UsageFunc()))
	addGroup(root, "Development:", newDev(p), newValidate(p), newSchema(p), newReceive(p))
	addGroup(root, "Running nodes:", newRun(p), newHealthcheck(p), newDoctor(p), newBench(p))
	addGroup(root, "Running your own commands:", newExec(p), newWork(p))
	addGroup(root, "Resources:", newGet(p), newExplain(p), newDescribe(p), newHistory(p), newTop(p), newTail(p),
		newApply(p), newPut(p), newEdit(p), newRemove(p), newPause(p), newResume(p), newRetry(p), newRestart(p),
		newTrigger(p), newSend(p))
	addGroup(root, "Nodes:", newNodes(p), newCordon(p), newUncordon(p), newDrain(p), newRebalance(p))
	addGroup(root, "Events and webhooks:", newPublish(p), newEvents(p), newDeliveries(p), newReplay(p), newDrop(p), newTest(p))
	root.AddCommand(newWorker(p), newEtcd(p), newFeed(p), newMan(p), newVersion(p))
	root.AddCommand(helpTopics()...)
	registerCompletions(root, p)
	return root
}

// addGroup adds commands to root, under a common title in the help.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	root.AddCommand(commands...)
}

// runInterruptible calls f with a context that SIGINT or SIGTERM cancels, and waits for f to return.
func (p process) runInterruptible(f func(context.Context) error) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	for {
		select {
		case err := <-done:
			return err
		case s := <-p.signals:
			if s != syscall.SIGHUP {
				cancel()
			}
		}
	}
}

// formatTable formats rows for standard output. If that is a terminal, cells are truncated to fit its width.
func (p process) formatTable(rows [][]string) []byte {
	return new(terminal.Grid).Format(rows, terminal.Width(p.stdout))
}

// formatWrappedTable is like formatTable, but wraps the last column instead of truncating it.
func (p process) formatWrappedTable(rows [][]string) []byte {
	return (&terminal.Grid{Prose: true}).Format(rows, terminal.Width(p.stdout))
}

func newVersion(p process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print version information, as --version does",
		Args:  cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			b := build.Current()
			if p.output == "json" {
				return withExitCode(exitError, json.NewEncoder(p.stdout).Encode(b))
			}
			_, err := fmt.Fprintf(p.stdout, "drm %s\nrevision %s\n%s %s\n", b.Version, b.Source(), b.Go, b.Platform)
			return withExitCode(exitError, err)
		},
	}
	p.defineOutputFlag(cmd.Flags())
	return cmd
}

// newMan returns the hidden command with which deploy/package/build generates the man pages.
func newMan(process) *cobra.Command {
	return &cobra.Command{
		Use:    "man DIRECTORY",
		Short:  "Generate a man page for each command",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			root := cmd.Root()
			root.DisableAutoGenTag = true
			return withExitCode(exitError, doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "drm", Manual: "drm"}, args[0]))
		},
	}
}
