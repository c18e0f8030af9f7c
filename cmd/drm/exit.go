package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/node"
)

// Exit codes. 69 to 78 follow sysexits.h; 126 and 127 follow the shell.
const (
	exitOK          = 0
	exitError       = 1
	exitUsage       = 2
	exitUnreachable = 69
	exitFenced      = node.ExitFenced
	exitNotStarted  = 75
	exitConfig      = 78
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
	{exitOK, "All is well; a node handed everything off before it left."},
	{exitError, "Something went wrong while drm ran, or what was asked for was refused or not done in time. Restarting a node may help."},
	{exitUsage, "The command line or a DRM_ variable was not understood. Restarting won't help."},
	{exitUnreachable, "etcd could not be reached at start, or takes no writes: an alarm, such as no space left. Restart after a while."},
	{exitFenced, "Fenced: the node's trust in its leases ended and not everything stopped in time, so the process ended; or drm exec lost its lock. Restart."},
	{exitNotStarted, "drm exec did not start the command: --wait is over."},
	{exitConfig, "The configuration can't work: a value is out of range, a file can't be read, etcd refuses the user or is too old. Restarting won't help."},
	{exitCannotRun, "The command of drm exec can't be run."},
	{exitNotFound, "The command of drm exec was not found."},
}

// signalExitHelp describes the exit codes above 128.
const signalExitHelp = `The worker of "drm run" was ended by signal n; others have taken over. Restart.`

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
	codes.WriteString("drm ends with one of these codes:\n\n")
	for _, e := range exitCodes {
		fmt.Fprintf(codes, "%5d  %s\n", e.code, e.meaning)
	}
	fmt.Fprintf(codes, "128+n  %s\n\nOnce its command has run, drm exec ends with the code of the command.\nFor systemd: Restart=on-failure and RestartPreventExitStatus=2 78.", signalExitHelp)
	return []*cobra.Command{
		{Use: "exit-codes", Short: "What each exit code means", Long: codes.String()},
		{Use: "environment", Short: "How flags, variables and files are read", Long: environmentHelp},
		{Use: "signals", Short: "What drm run does on each signal", Long: signalsHelp},
	}
}

const environmentHelp = `Every flag can be given as a variable: --drain-timeout is DRM_DRAIN_TIMEOUT. What counts is, in this order:
the flag, the variable, the line of the --env-file, for etcd's own settings the variable of etcdctl
(ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ...), the default. An empty variable counts as not set.

A variable that starts with DRM_ and belongs to no flag is an error, because it is probably misspelt. Those which
Kubernetes sets for a Service named drm (DRM_SERVICE_HOST, DRM_PORT, ...) are ignored, and so are DRM_EPOCH,
DRM_RESOURCE, DRM_SAVE and DRM_SCHEDULED, which drm exec and drm work set for a command.

An --env-file has lines of the form DRM_NAME=value, or with etcdctl's variables. They may have export, quotes and comments.
What systemd, Docker and shells read differently is refused: a # without quotes, a \ at the end of a value, ${…}.`

const signalsHelp = `SIGTERM, SIGINT  Leave: hand every resource off to other nodes, within --drain-timeout, and exit 0.
                 A second one: stop everything at once and exit.
SIGHUP           Read the --env-file again: the log level, and etcd's endpoints, user, password and TLS files.
                 Nothing restarts. A password may be changed in etcd before or after. Certificates that are
                 renewed in place need no signal: each new connection reads them.
SIGQUIT          Print the stacks of all goroutines and exit: for a bug report.
SIGPIPE          Nothing: a reader of the log that goes away stops nothing.

Send them to the supervisor, the process started as "drm run"; it passes them on to its worker.`
