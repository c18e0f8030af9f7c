package command

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	monitorInterval = time.Second
	// floodChecks is how many checks in a row must find $DRM_SAVE full. One large cursor fills it for less than a second.
	floodChecks = 3
)

var errFlood = errors.New("the command writes to $DRM_SAVE faster than drm reads, and its writes block; save less often")

// monitor reports why a running command makes no progress. It is the only caller of Resource.Report.
type monitor struct {
	process *process
	report  func(state string, err error)
	saveErr atomic.Pointer[error] // the result of the latest write of a cursor

	suspendedBy syscall.Signal
	fullChecks  int
}

func (m *monitor) recordSave(err error) { m.saveErr.Store(&err) }

// run reports each change of the command's condition until ctx ends.
func (m *monitor) run(ctx context.Context) {
	var reported string // the text of the error
	for tick := time.Tick(monitorInterval); ; {
		select {
		case <-ctx.Done():
			return
		case m.suspendedBy = <-m.process.Suspended():
		case <-tick:
			state, err := m.checkProcess()
			var text string
			if err != nil {
				text = err.Error()
			}
			if text != reported {
				reported = text
				m.report(state, err)
			}
		}
	}
}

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
