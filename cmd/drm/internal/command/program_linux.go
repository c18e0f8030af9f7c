package command

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/internal/base/timeouts"
)

// newCmd returns a command with the streams and environment of this process, plus the given variables.
func newCmd(argv []string, variables ...string) *exec.Cmd {
	cmd := exec.Command(argv[0], argv[1:]...)
	if errors.Is(cmd.Err, exec.ErrDot) { // allow a relative directory in PATH, as a shell does
		cmd.Err = nil
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), variables...)
	return cmd
}

// Check returns a *StartError if program, or the interpreter in its #! line, is missing or not executable.
func Check(program string) error {
	path, err := exec.LookPath(program)
	if err != nil && !errors.Is(err, exec.ErrDot) {
		return &StartError{program, err}
	}
	interpreter := readInterpreter(path)
	if interpreter == "" {
		return nil
	}
	err = unix.Faccessat(unix.AT_FDCWD, interpreter, unix.X_OK, unix.AT_EACCESS)
	switch {
	case err == nil:
		return nil
	case strings.HasSuffix(interpreter, "\r"):
		err = fmt.Errorf("%w; convert the script's line endings from CRLF to LF", err)
	}
	return &StartError{program, fmt.Errorf("interpreter %q: %w", interpreter, err)}
}

// shebang matches the interpreter of a script as the kernel parses it, within the first maxShebang bytes.
var shebang = regexp.MustCompile(`^#![ \t]*([^ \t\n\x00]+)[ \t\n\x00]`)

const maxShebang = 256

// readInterpreter returns the interpreter in the #! line of a file, or "" if there is none or the file is unreadable.
func readInterpreter(path string) string {
	file, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // the file may be a FIFO
	if err != nil {
		return ""
	}
	defer file.Close()
	head := make([]byte, maxShebang) // padded with NUL, as in the kernel
	_, _ = file.ReadAt(head, 0)      // a short file is not an error
	if match := shebang.FindSubmatch(head); match != nil {
		return string(match[1])
	}
	return ""
}

// newStartError returns a *StartError for program. It prefers the result of Check to cause, because the kernel's error
// for a script doesn't name the missing interpreter.
func newStartError(program string, cause error) error {
	return cmp.Or[error](Check(program), &StartError{program, cause})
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

// NotHere reports whether the failure is specific to this machine. The cluster then tries another node immediately; see
// cluster.IsNotHere.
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

// DedupSIGTERM relays signals until in is closed, and drops each SIGTERM within timeouts.SignalMerge of the last one.
// pkill, timeout and systemd signal several of drm's processes, so one request may arrive twice. The duplicate must not
// cut the grace period short.
func DedupSIGTERM(in <-chan os.Signal) chan os.Signal {
	out := make(chan os.Signal, cap(in))
	go func() {
		defer close(out)
		var last time.Time
		for s := range in {
			if s == syscall.SIGTERM {
				if time.Since(last) < timeouts.SignalMerge.Duration() {
					continue
				}
				last = time.Now()
			}
			out <- s
		}
	}()
	return out
}
