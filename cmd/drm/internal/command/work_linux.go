package command

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/supervise"
)

// exitPermanent is the exit code with which a command reports a permanent failure: EX_CONFIG of sysexits.h.
const exitPermanent = 78

// Work is the handler of drm work: it runs one process for each resource.
type Work struct {
	Argv     []string
	Node     *node.Node
	Commands *supervise.Commands
	// Leaving is closed when the node starts to leave the cluster.
	Leaving <-chan struct{}
	// RestartAlways starts the command again after exit code 0, and makes every other exit a failure that is retried
	// with backoff.
	RestartAlways bool
	// PrefixOutput puts the resource's name before each line of the command's standard output and standard error.
	PrefixOutput bool
	// Grace is the grace period of Commands.
	Grace time.Duration

	pacer pacer
}

// input is the JSON object on a command's standard input.
type input struct {
	ID    string          `json:"id"`
	Epoch int64           `json:"epoch,string"`
	Spec  json.RawMessage `json:"spec"`
	Saved json.RawMessage `json:"saved"`
}

// holding is the state of one call of Hold. With RestartAlways, it spans several runs of the command.
type holding struct {
	resource *drm.Resource
	cursor   cursorWriter
	status   statusReporter
	health   *stall.Health // follows the command's cursors, because the reports are drm's own
	started  bool          // the command has started at least once
}

// runResult describes a run of the command that has ended.
type runResult struct {
	duration  time.Duration // from the start until the last descendant has exited
	endedAt   time.Time
	lastLine  string // of standard error
	leftovers LeftoverError
}

// Hold implements drm.Handler. It runs the command for r: once, or with RestartAlways until a run fails.
func (w *Work) Hold(ctx context.Context, r *drm.Resource) error {
	h := &holding{resource: r, cursor: cursorWriter{resource: r}, status: statusReporter{report: r.Report}}
	h.health = w.Node.TrackHealth(cluster.Key{Kind: r.Kind, ID: r.ID})
	if err := r.Load(ctx, cursorName, &h.cursor.value); err != nil {
		return err
	}
	if w.RestartAlways {
		return w.repeatCommand(ctx, h)
	}
	run, err := w.runCommand(ctx, h)
	if err == nil && run.leftovers.cutsOffWork() {
		return drm.Permanent(run.leftovers) // a retry would repeat the finished part, and most likely end the same way
	}
	return err
}

// runCommand runs the command once, saves the cursors that it writes, and returns when the command and its descendants
// have exited. The error is nil if the command has exited with 0 by itself, and its last cursor is saved.
func (w *Work) runCommand(ctx context.Context, h *holding) (runResult, error) {
	r := h.resource
	in := input{ID: r.ID, Epoch: r.Epoch, Spec: text.OrBytes(r.Spec), Saved: h.cursor.value}
	var p *process
	start := func() (err error) { p, err = w.start(ctx, r, in); return err }
	if err := w.pacer.admit(ctx, w.Commands.Contains, start); err != nil {
		return runResult{}, err
	}
	defer p.saves.close()
	key := cluster.Key{Kind: r.Kind, ID: r.ID}
	if !h.started {
		h.started = true
		r.Report("running", nil) // ends the state "starting"; see Node.DeferStart
	}
	w.Node.Reporter().Set(key, r.Epoch, "") // a healthy resource needs no stored state
	running, stop := context.WithCancel(ctx)
	defer stop()
	m := &monitor{process: p, status: &h.status}
	h.cursor.onSave = func(err error) {
		m.recordSave(err)
		h.health.RecordReport("running", nil) // a command that has a new cursor works
	}
	var monitoring sync.WaitGroup
	monitoring.Go(func() { m.run(running) })
	saved := make(chan error, 1)
	go func() { saved <- saveCursors(cluster.HeldContext(ctx), &h.cursor, p.saves, stop) }()
	stderr, finishOutput := w.relayOutput(ctx, key, p)

	status := p.Wait(running, func() { w.Node.Reporter().Set(key, r.Epoch, control.StateStopping) })
	endedAt := time.Now()
	stop()
	monitoring.Wait()
	p.saves.finish()
	finishOutput()
	lastLine, saveErr := stderr.awaitLastLine(cluster.HeldContext(ctx), p.saves.path()), <-saved
	if errors.Is(saveErr, io.ErrUnexpectedEOF) && (status != 0 || ctx.Err() != nil) {
		saveErr = nil // the command was stopped in the middle of a write
	}
	leftovers := LeftoverError(p.Leftovers())
	if len(leftovers) > 0 {
		w.Node.Log().Warn("the command left processes behind", "kind", r.Kind, "resource", r.ID, "err", leftovers)
	}
	run := runResult{duration: endedAt.Sub(p.startedAt), endedAt: endedAt, lastLine: lastLine, leftovers: leftovers}
	return run, cmp.Or(saveErr, w.classifyExit(ctx, status, lastLine))
}

// relayOutput starts copying the output of p. Call finish after p has exited. With PrefixOutput, finish waits until the
// last line is written, because drm may exit when the run has ended.
func (w *Work) relayOutput(ctx context.Context, key cluster.Key, p *process) (stderr *stderrRelay, finish func()) {
	if !w.PrefixOutput {
		return relayStderr(p.stderr, os.Stderr, ""), p.stderr.finish
	}
	prefix := key.String() + ": "
	stderr, stdoutDone := relayStderr(p.stderr, os.Stderr, prefix), relayStdout(p.stdout, prefix)
	limited, cancel := limitOutputWait(ctx, cluster.HeldContext(ctx), max(w.Grace, stderrTimeout))
	return stderr, func() {
		defer cancel()
		p.stdout.finish()
		p.stderr.finish()
		for _, done := range []<-chan struct{}{stdoutDone, stderr.done} {
			select {
			case <-done:
			case <-limited.Done():
			}
		}
	}
}

// process is a running command with the pipes that it writes to.
type process struct {
	*supervise.Command
	saves, stderr *pipe
	stdout        *pipe // nil without PrefixOutput
	startedAt     time.Time
}

// start starts the command for r, with in on its standard input and new pipes for $DRM_SAVE and its output.
func (w *Work) start(ctx context.Context, r *drm.Resource, in input) (_ *process, err error) {
	stdin, err := openInput(in)
	if err != nil {
		return nil, fmt.Errorf("prepare standard input: %w", err)
	}
	defer stdin.Close()
	p := &process{startedAt: time.Now()}
	defer func() {
		for _, opened := range []*pipe{p.saves, p.stderr, p.stdout} {
			if err != nil && opened != nil {
				opened.close()
			}
		}
	}()
	p.saves, err = openPipe()
	if err != nil {
		return nil, err
	}
	p.stderr, err = openPipe()
	if err != nil {
		return nil, err
	}
	defer p.stderr.writer.Close()
	tag := "DRM_RESOURCE=" + r.Kind + "/" + r.ID
	cmd := newCmd(w.Argv, tag, fmt.Sprint("DRM_EPOCH=", r.Epoch), "DRM_SAVE="+p.saves.path())
	cmd.Stdin, cmd.Stderr = stdin, p.stderr.writer
	if w.PrefixOutput {
		p.stdout, err = openPipe()
		if err != nil {
			return nil, err
		}
		defer p.stdout.writer.Close()
		cmd.Stdout = p.stdout.writer
	}
	p.Command, err = w.Commands.Start(cluster.HeldContext(ctx), cmd, tag)
	if err != nil {
		return nil, cmp.Or(ctx.Err(), newStartError(w.Argv[0], err))
	}
	return p, nil
}

// openInput returns an in-memory file that contains in as one line of JSON. Unlike a pipe, it does not block if the
// command never reads it.
func openInput(in input) (*os.File, error) {
	fd, err := unix.MemfdCreate("drm-resource", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), "standard input")
	if err := scan.NewEncoder(io.NewOffsetWriter(file, 0)).Encode(in); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// classifyExit converts a command's wait status to the error of runCommand. lastLine goes with the error.
func (w *Work) classifyExit(ctx context.Context, status syscall.WaitStatus, lastLine string) error {
	if status == 0 || supervise.ExitCode(status) == 128+int(unix.SIGTERM) {
		// At system shutdown, drm and the command get SIGTERM together. The work is then neither done nor failed, so
		// wait briefly for drm's own signal.
		select {
		case <-w.Leaving:
			<-ctx.Done()
		case <-ctx.Done():
		case <-time.After(timeouts.SignalMerge.Duration()):
		}
		if status == 0 || ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if ctx.Err() != nil && status.Signal() == unix.SIGKILL {
		return errors.New("the command did not exit in time after SIGTERM, and was killed")
	}
	err := callback.WithLastLine(ExitError(status), lastLine)
	if status.ExitStatus() == exitPermanent && !w.RestartAlways {
		return drm.Permanent(err)
	}
	return err
}

// statusReporter reports a resource's state whenever its error changes. It is not safe for concurrent use.
type statusReporter struct {
	report   func(state string, err error)
	reported string // the text of the last error
}

func (s *statusReporter) update(state string, err error) {
	var text string
	if err != nil {
		text = err.Error() + callback.LastLine(err)
	}
	if text != s.reported {
		s.reported = text
		s.report(state, err)
	}
}

const (
	monitorInterval = time.Second
	// floodChecks is how many consecutive checks must find $DRM_SAVE full to report a flood. One large cursor fills the
	// pipe for less than a second.
	floodChecks = 3
)

var errFlood = errors.New("the command writes to $DRM_SAVE faster than drm reads, and its writes block; save less often")

// monitor reports a running command that is suspended, throttled or unable to save its cursor. While it runs, it is the
// only caller of Resource.Report.
type monitor struct {
	process *process
	status  *statusReporter
	saveErr atomic.Pointer[error] // result of the latest cursor write

	suspendedBy syscall.Signal
	fullChecks  int
}

func (m *monitor) recordSave(err error) { m.saveErr.Store(&err) }

// run checks the command every monitorInterval and reports each change, until ctx ends.
func (m *monitor) run(ctx context.Context) {
	for tick := time.Tick(monitorInterval); ; {
		select {
		case <-ctx.Done():
			return
		case m.suspendedBy = <-m.process.Suspended():
		case <-tick:
			m.status.update(m.checkProcess())
		}
	}
}

// checkProcess returns the state to report for the command, and an error that describes its problem, if any.
func (m *monitor) checkProcess() (state string, err error) {
	if m.suspendedBy != 0 && m.process.WasContinued() {
		m.suspendedBy = 0
	}
	m.fullChecks++
	if !m.process.saves.isFull() {
		m.fullChecks = 0
	}
	switch saveErr := m.saveErr.Load(); {
	case m.suspendedBy == syscall.SIGTTIN || m.suspendedBy == syscall.SIGTTOU:
		return "suspended", errors.New("the command waits for the terminal, which drm work doesn't pass on; run it without prompts")
	case m.suspendedBy != 0:
		return "suspended", fmt.Errorf("the command was suspended by signal %d; kill -CONT -%d continues it", m.suspendedBy, m.process.Group())
	case saveErr != nil && *saveErr != nil:
		return "running", *saveErr
	case m.fullChecks >= floodChecks:
		return "throttled", errFlood
	}
	return "running", nil
}
