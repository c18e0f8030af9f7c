package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/supervise"
)

// Exit codes. 69 to 78 follow sysexits.h; 124 follows timeout(1); 126 and 127 follow the shell.
const (
	exitOK          = 0
	exitError       = 1
	exitUsage       = 2
	exitUnreachable = 69
	exitFenced      = node.ExitFenced
	exitNotStarted  = 75
	exitConfig      = 78
	exitCutOff      = 124
	exitCannotRun   = 126
	exitNotFound    = 127
)

// usageCodeAnnotation is the key of a command annotation whose value replaces exitUsage for that command.
const usageCodeAnnotation = "usage code"

// exitCodes is the content of "drm help exit-codes": the meaning of each code, and whether a restart helps.
var exitCodes = []struct {
	code    int
	meaning string
}{
	{exitOK, "Success. A node handed off all resources before it exited."},
	{exitError, "Runtime error, or the request was rejected or timed out. Restarting a node may help."},
	{exitUsage, "Invalid command line or DRM_ variable. Restarting won't help."},
	{exitUnreachable, "etcd was unreachable at startup, has an alarm such as NOSPACE, or keeps refusing the login of a process without a port. Restart after a delay."},
	{exitFenced, "Fenced: the node could not renew its leases and did not stop all resources in time, or drm exec lost its lock. Restart."},
	{exitNotStarted, "drm exec did not start the command because --wait expired."},
	{exitConfig, "Invalid configuration: a value is out of range, a file is unreadable, or etcd rejects the user or is too old. Restarting won't help."},
	{exitCutOff, "The command of drm exec exited with 0, but drm had to stop a process that outlived it. Its work may be incomplete."},
	{exitCannotRun, "The command of drm exec can't be executed."},
	{exitNotFound, "The command of drm exec was not found."},
	{supervise.ExitCrashed, "drm crashed, and has printed a stack trace. systemd may show this as the signal ABRT. Restart."},
}

// signalExitHelp describes the exit codes above 128.
const signalExitHelp = `The worker of "drm run" was killed by signal n, and other nodes have taken over. Restart.`

// codedError is an error with an exit code. If err is nil, the process exits without printing a message.
type codedError struct {
	code int
	err  error
}

func (e *codedError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit with code %d", e.code)
	}
	return e.err.Error()
}

func (e *codedError) Unwrap() error { return e.err }

// withExitCode attaches an exit code to err. It returns nil if err is nil.
func withExitCode(code int, err error) error {
	if err == nil {
		return nil
	}
	return &codedError{code: code, err: err}
}

// helpTopics returns the pages of "drm help" that are not commands.
func helpTopics() []*cobra.Command {
	codes := new(strings.Builder)
	codes.WriteString("drm exits with one of these codes:\n\n")
	for _, e := range exitCodes {
		fmt.Fprintf(codes, "%5d  %s\n", e.code, e.meaning)
	}
	fmt.Fprintf(codes, "128+n  %s\n\nOtherwise, once its command has run, drm exec exits with the command's code.\n"+
		"For systemd: Restart=on-failure and RestartPreventExitStatus=2 78. Leave the latter out for drm exec without\n"+
		"--cron, where these codes may be the command's.", signalExitHelp)
	return []*cobra.Command{
		{Use: "exit-codes", Short: "Exit codes and their meanings", Long: codes.String()},
		{Use: "environment", Short: "Environment variables, env files and their precedence", Long: environmentHelp},
		{Use: "signals", Short: "Signals that drm run handles", Long: signalsHelp},
	}
}

const environmentHelp = `Flags can also be set by environment variables: --drain-timeout is DRM_DRAIN_TIMEOUT. An empty
variable counts as unset. The order of precedence is:
  1. the command-line flag
  2. the DRM_ variable in the environment
  3. the DRM_ variable in the --env-file
  4. for etcd settings, etcdctl's variable (ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ...)
  5. the default

A DRM_ variable that belongs to no flag is an error, because it is probably misspelt. The exceptions
are the variables that Kubernetes sets for a Service named drm (DRM_SERVICE_HOST, DRM_PORT, ...), and
those that drm exec and drm work set for a command (DRM_EPOCH, DRM_RESOURCE, DRM_SAVE, DRM_SCHEDULED).

An --env-file has lines of the form DRM_NAME=value or ETCDCTL_NAME=value, and may use export, quotes
and comments. Syntax that systemd, Docker and shells parse differently is rejected: an unquoted #, a
trailing \, and ${…}. Other variables in the file are ignored, and a node warns of them: those for a
spec's from_env or for a command must be in the environment of the process.`

const signalsHelp = `SIGTERM, SIGINT  Shut down gracefully: hand off all resources within --drain-timeout, and exit with 0.
                 A second signal stops all resources immediately and exits.
SIGHUP           Reload the log level and etcd's endpoints, user, password and TLS files from the
                 --env-file. Nothing restarts. Reload a new password before you change it in etcd.
                 Certificates that are renewed in place need no signal: each new connection reads them.
SIGQUIT          Print the stacks of all goroutines and exit. For a bug report, send it to the worker.
SIGPIPE          Ignored: the node keeps running if the reader of its log exits.

Send the others to the supervisor, the process started as "drm run". It forwards them to its worker.`
