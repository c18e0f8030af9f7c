package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // for CRON_TZ in an image without a time zone database

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control/cron"
	"github.com/drm-cluster/drm/kinds"
)

const (
	defaultGrace = 30 * time.Second
	maxGrace     = 30 * 24 * time.Hour
	// scheduledTTL lets a scheduled run survive 15 s without etcd. A long TTL costs nothing here: an interrupted run is
	// not repeated, so no other machine is waiting to take it over.
	scheduledTTL = 30 * time.Second
)

// commandSettings holds the arguments and flags that drm exec and drm work share.
type commandSettings struct {
	name  string // the lock (exec) or the kind (work)
	argv  []string
	grace time.Duration

	restartAlways, prefixOutput bool // only in drm work
}

// defineFlags adds --grace and the argument parser to cmd.
func (s *commandSettings) defineFlags(cmd *cobra.Command) {
	cmd.Args = s.parseArgs
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if args := cmd.Flags().Args(); len(args) > 1 { // the flag is meant for the user's command, and -- is missing
			return cmp.Or(s.parseArgs(cmd, args), err)
		}
		return suggestFlag(cmd, err)
	})
	cmd.Flags().DurationVar(&s.grace, "grace", defaultGrace, "time from SIGTERM to SIGKILL in a graceful stop, and for descendants to finish after the command exits; may exceed --ttl")
}

// parseArgs parses NAME -- COMMAND [ARG...].
func (s *commandSettings) parseArgs(cmd *cobra.Command, args []string) error {
	placeholder := strings.Fields(cmd.Use)[1]
	if cmd.ArgsLenAtDash() != 1 || len(args) < 2 {
		return fmt.Errorf("give one %s, then --, then the command", placeholder)
	}
	s.name, s.argv = args[0], args[1:]
	if err := cluster.CheckID(s.name); err != nil {
		return fmt.Errorf("%s: %w", placeholder, err)
	}
	return nil
}

func (s *commandSettings) checkGrace() error {
	if s.grace < 0 || s.grace > maxGrace {
		return fmt.Errorf("--grace is %v; it must be from 0 to %v", s.grace, maxGrace)
	}
	return nil
}

// execSettings are the flags and arguments of drm exec.
type execSettings struct {
	etcdSettings
	commandSettings
	node           string
	ttl, onceIn    time.Duration
	finishTimeout  time.Duration
	skipExitCode   int
	wait, etcdWait waitLimit
	cron           string
	schedule       *cron.Expression
}

const execHelp = `Run a command while holding the distributed lock NAME. The lock is released when the command and all
of its descendants have exited. If the lock is lost, or drm is killed or frozen, the command is
terminated before another machine can start it. Linux only.

Arguments, environment, streams, terminal and signals pass through, and no shell is involved.
DRM_EPOCH is a fencing token. SIGTERM starts the grace period, and a second SIGTERM cuts it short.
Processes that outlive the command get --grace to finish. Then drm stops them, and names them.

With --once-in, only the first caller in a period runs the command; the others exit with
--skip-exit-code and print nothing, so put pipes and redirections inside the command. To repeat a
run within its period, use drm trigger schedule/NAME, and then call it again.
With --cron, drm keeps running, and runs the command on one machine at each scheduled time. That time
is in DRM_SCHEDULED. drm get schedules shows the runs of both.

The exit code is the command's, or 128+n after signal n, except:
   69  etcd is unreachable
   70  the lock was lost, regardless of the command's exit code
   75  the command was not started because --wait expired
  124  the command exited with 0, but drm stopped a process that outlived it, other than a daemon
  126  the command can't be executed
  127  the command was not found
  134  drm crashed, if it has printed a stack trace`

func newExec(p process) *cobra.Command {
	s := &execSettings{env: parseEnv(p.env), wait: forever}
	cmd := &cobra.Command{
		Use:   "exec NAME [flags] -- COMMAND [ARG...]",
		Short: "Run a command under a distributed lock, or on a schedule",
		Long:  execHelp,
		Example: "  drm exec migrate -- ./migrate.sh                    # wait for the lock, then run\n" +
			"  drm exec backup --once-in 5m -- ./backup.sh         # in the crontab of every machine\n" +
			"  drm exec report --cron '0 9 * * 1' --finish-timeout 10m -- ./report.py",
		Annotations: map[string]string{daemonAnnotation: "true"},
		RunE: func(*cobra.Command, []string) error {
			if err := s.complete(); err != nil {
				return withExitCode(exitUsage, err)
			}
			return runExec(p, s)
		},
	}
	f := cmd.Flags()
	s.etcdSettings.defineFlags(f)
	s.commandSettings.defineFlags(cmd)
	f.Var(&s.wait, "wait", "how long to wait for the lock; 0 tries once, and is the default with --once-in; with --cron, how late a run may start")
	f.Var((*longDuration)(&s.onceIn), "once-in", "run only if no call of NAME that began within this period has run; choose at most half the job's interval")
	f.StringVar(&s.cron, "cron", "", "schedule: five crontab fields, @daily or @every 90s; in UTC unless prefixed with CRON_TZ=ZONE")
	f.Var((*longDuration)(&s.finishTimeout), "finish-timeout", "with --cron, how long a run may continue after SIGTERM before it is stopped; a second SIGTERM ends that time")
	f.IntVar(&s.skipExitCode, "skip-exit-code", 0, "with --once-in, the exit code of the callers that don't run the command")
	f.StringVar(&s.node, "node", "", "name of this lock holder in drm get and in errors (default: the host name)")
	f.DurationVar(&s.ttl, "ttl", 0, "lease TTL: how long a lost machine keeps the lock; the command survives an etcd outage of half that (default 8s; 30s with --cron or --once-in)")
	f.Var(&s.etcdWait, "wait-for-etcd", waitForEtcdUsage)
	f.StringVar(&s.envFile, envFileFlag, "", "file with DRM_ and ETCDCTL_ variables, which the command does not inherit")
	for _, name := range []string{"once-in", "cron", "finish-timeout", "skip-exit-code"} {
		_ = f.SetAnnotation(name, unboundFlag, []string{"a drm exec inside the command would inherit the variable"})
	}
	return cmd
}

// complete validates the flags and fills in their defaults.
func (s *execSettings) complete() (err error) {
	once, scheduled := s.flags.Changed("once-in"), s.flags.Changed("cron")
	switch {
	case s.flags.Changed("finish-timeout") && !scheduled:
		return errors.New("--finish-timeout requires --cron")
	case s.flags.Changed("skip-exit-code") && !once:
		return errors.New("--skip-exit-code requires --once-in")
	case s.finishTimeout < 0:
		return fmt.Errorf("--finish-timeout is %v; it must not be negative", s.finishTimeout)
	case s.skipExitCode < 0 || s.skipExitCode > 255:
		return fmt.Errorf("--skip-exit-code is %d; it must be from 0 to 255", s.skipExitCode)
	case once && scheduled:
		return errors.New("give --once-in or --cron, not both")
	case once && s.onceIn < time.Second:
		return fmt.Errorf("--once-in is %v; it must be at least 1s", s.onceIn)
	case s.wait < 0:
		return fmt.Errorf("--wait is %v; it must not be negative", &s.wait)
	case once && !s.flags.Changed("wait"):
		s.wait = 0
	case scheduled:
		s.schedule, err = cron.Parse(s.cron)
		if err != nil {
			return fmt.Errorf("--cron: %w", err)
		}
	}
	if !scheduled && s.flags.Changed("wait") && !s.flags.Changed("wait-for-etcd") {
		s.etcdWait = s.wait
	}
	if once || scheduled {
		s.ttl = cmp.Or(s.ttl, scheduledTTL)
	}
	s.node, err = resolveNodeID(s.node, "")
	return cmp.Or(err, checkTTL(s.ttl), s.checkGrace())
}

// workCapacity is the default of --capacity: an idle Python or Node process takes about 8 MiB.
const workCapacity = 500

const workHelp = `Run a node that starts one process for each resource of KIND that it holds. Linux only.

  Input    one line of JSON on standard input: {"id":"a","epoch":"48102","spec":{...},"saved":null}
           DRM_RESOURCE is KIND/ID, and DRM_EPOCH is a fencing token
  Output   goes to the standard output and standard error of drm; see --prefix-output
  Stop     SIGTERM, then SIGKILL after --grace; a spec change restarts the process
  Exit     0: done until the spec changes; 78: the spec is invalid; any other code: retry with backoff
           with --restart-always, 0 restarts the command after a second, and 78 is retried too
           drm restart runs a done resource again
  Cursor   each JSON object written to the pipe $DRM_SAVE replaces "saved" for the next run

A spec never reaches the command line or the environment. The node opens a port only with --listen.`

func newWork(p process) *cobra.Command {
	s := &settings{env: parseEnv(p.env), command: new(commandSettings)}
	cmd := &cobra.Command{
		Use:   "work KIND [flags] -- COMMAND [ARG...]",
		Short: "Run a node that starts a command for each resource of a kind",
		Long:  workHelp,
		Example: "  drm work feed -- python3 feed.py          # on every machine\n" +
			"  drm put feed/btc '{\"symbol\":\"BTC\"}'      # one of them starts worker.py for it",
		Annotations: map[string]string{daemonAnnotation: "true"},
		RunE: func(*cobra.Command, []string) (err error) {
			if kind := s.command.name; slices.Contains(kinds.Names(), kind) || kind == "singleton" {
				return withExitCode(exitUsage, fmt.Errorf("the kind %s is built in; choose another name", kind))
			}
			s.capacity = cmp.Or(s.capacity, new(int64(workCapacity)))
			s.node, err = resolveNodeID(s.node, "-"+s.command.name)
			if err := cmp.Or(err, s.command.checkGrace()); err != nil {
				return withExitCode(exitConfig, err)
			}
			return runWork(p, s)
		},
	}
	f := cmd.Flags()
	s.defineFlags(f)
	s.command.defineFlags(cmd)
	f.BoolVar(&s.command.restartAlways, "restart-always", false, "restart the command after every exit: a second after code 0, and with backoff after any other, also 78")
	f.BoolVar(&s.command.prefixOutput, "prefix-output", false, "put \"KIND/ID: \" before each line of the command's output, and never mix lines")
	s.listen, f.Lookup("listen").DefValue = "", ""
	f.Lookup("listen").Usage += " (default: none)"
	f.Lookup("node").Usage = "unique node ID; keep it stable across restarts (default: HOST-KIND)"
	f.Lookup("capacity").Usage = "maximum total weight of the resources on this node (default 500)"
	f.Lookup(drainTimeoutFlag).Usage = "timeout for hand-offs at shutdown; commands that are still running then get their --grace"
	for _, name := range []string{"max-backlog", "sink-dir", "resource-metrics", "secret-dir", "secret-env", "egress-allow-private", "egress-allow-loopback"} {
		_ = f.MarkHidden(name) // these flags affect only the built-in kinds
	}
	return cmd
}
