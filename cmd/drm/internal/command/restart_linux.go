package command

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/base/callback"
)

const (
	// restartDelay is the time from a clean exit to the next start. It doesn't grow after quick exits, because drm can't
	// tell a broken command from one whose queue is so busy that it reaches its limit of jobs at once.
	restartDelay = time.Second
	// minHealthyRun is the duration below which a run is a quick exit. The monitor's first check of a run clears the
	// report of earlier quick exits, so the two durations are equal.
	minHealthyRun = monitorInterval
	// maxQuickExits is how many consecutive quick exits make a resource troubled.
	maxQuickExits = 5
)

var errQuickExits = fmt.Errorf("the command keeps exiting at once (exit code 0 within %v); make it wait for work, "+
	"or do more in each run", minHealthyRun)

// repeatCommand runs the command again after each clean exit, until a run fails or ctx ends. All runs share one claim
// and epoch, because the engine takes a return from Hold for either a failure or the end of the work.
func (w *Work) repeatCommand(ctx context.Context, h *holding) error {
	var quick quickExits
	for {
		run, err := w.runCommand(ctx, h)
		if err != nil {
			return err
		}
		if run.wasCutOff(w.Grace) {
			return run.leftovers
		}
		if err := quick.recordRun(run); err != nil {
			if quick == maxQuickExits {
				w.Node.Log().Warn("the command does not stay running", "kind", h.resource.Kind, "resource", h.resource.ID, "err", err,
					"last_line", run.lastLine)
			}
			h.status.update("restarting", err)
		} else {
			h.status.update("running", nil)
		}
		if err := w.awaitRestart(ctx, run, h.cursor.value); err != nil {
			return err
		}
	}
}

// wasCutOff reports whether drm has stopped a process that did the run's work, after waiting for grace. If the command
// exited at once and left a daemon, that daemon was the worker.
func (r runResult) wasCutOff(grace time.Duration) bool {
	return r.leftovers.cutsOffWork() || len(r.leftovers) > 0 && r.duration-grace < minHealthyRun
}

// quickExits counts the consecutive runs that were shorter than minHealthyRun.
type quickExits int

// recordRun counts a run that has exited with 0, and returns an error if the resource is now troubled.
func (q *quickExits) recordRun(run runResult) error {
	*q++
	if run.duration >= minHealthyRun {
		*q = 0
	}
	if *q < maxQuickExits {
		return nil
	}
	return callback.WithLastLine(errQuickExits, run.lastLine)
}

// awaitRestart waits until the command may start again after run, or returns the error of ctx. A node that is leaving
// restarts nothing. The last cursor of each run is saved without delay, so short runs with a large cursor wait here.
func (w *Work) awaitRestart(ctx context.Context, run runResult, cursor json.RawMessage) error {
	delay := max(restartDelay, computeSaveInterval(cursor)-run.duration)
	select {
	case <-w.Leaving:
		<-ctx.Done()
	case <-ctx.Done():
	case <-time.After(delay - time.Since(run.endedAt)):
	}
	return ctx.Err()
}
