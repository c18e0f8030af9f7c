package command

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
)

// newCmd returns a command with the streams and environment of this process, plus the given variables.
func newCmd(argv []string, variables ...string) *exec.Cmd {
	cmd := exec.Command(argv[0], argv[1:]...)
	if errors.Is(cmd.Err, exec.ErrDot) { // a shell obeys a relative directory in PATH too
		cmd.Err = nil
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), variables...)
	return cmd
}

// Check returns a *StartError if program is missing or not executable.
func Check(program string) error {
	if _, err := exec.LookPath(program); err != nil && !errors.Is(err, exec.ErrDot) {
		return &StartError{program, err}
	}
	return nil
}

// StartError means that a command could not be started.
type StartError struct {
	program string
	cause   error
}

func (e *StartError) Error() string {
	reason := e.cause
	if path, ok := errors.AsType[*fs.PathError](reason); ok {
		reason = path.Err
	} else if lookup, ok := errors.AsType[*exec.Error](reason); ok {
		reason = lookup.Err
	}
	if errors.Is(reason, syscall.ENOEXEC) {
		return fmt.Sprintf("run %s: %v; a script must begin with a #! line", e.program, reason)
	}
	return fmt.Sprintf("run %s: %v", e.program, reason)
}

// Missing reports whether the program, or its interpreter, doesn't exist.
func (e *StartError) Missing() bool {
	return errors.Is(e.cause, exec.ErrNotFound) || errors.Is(e.cause, fs.ErrNotExist)
}

// NotHere makes the cluster try the resource on another node at once: see cluster.IsNotHere.
func (e *StartError) NotHere() bool { return e.Missing() || errors.Is(e.cause, fs.ErrPermission) }

// ExitError is the status of a command that did not exit with 0.
type ExitError syscall.WaitStatus

func (e ExitError) Error() string {
	status := syscall.WaitStatus(e)
	if status.Signaled() {
		return fmt.Sprintf("ended by signal %d (%[1]v)", status.Signal())
	}
	return fmt.Sprintf("exit code %d", status.ExitStatus())
}
