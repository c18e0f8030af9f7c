//go:build linux

package fleet

import (
	"context"
	"sync"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Throttle lets a process run and stand still in turns, until ctx ends or stop is called. The process runs during each
// call of awaitPause, which returns how long it then stands still. stop waits until the process runs again.
func Throttle(ctx context.Context, signal func(syscall.Signal), awaitPause func(context.Context) time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var throttling sync.WaitGroup
	throttling.Go(func() {
		for ctx.Err() == nil {
			if pause := awaitPause(ctx); pause > 0 {
				signal(syscall.SIGSTOP)
				_ = times.Sleep(ctx, pause) // the loop checks ctx
				signal(syscall.SIGCONT)
			}
		}
	})
	return func() { cancel(); throttling.Wait() }
}

// LimitCPU throttles the process to a share of a core, as a container's CPU limit does. It counts CPU time, so a
// process that has to wait for a core on a busy machine still gets its share.
func (p *Process) LimitCPU(ctx context.Context, cores float64) (stop func()) {
	const period = 250 * time.Millisecond
	quota, allowed := time.Duration(cores*float64(period)), CPUTime(p.PID)
	return Throttle(ctx, p.Signal, func(ctx context.Context) time.Duration {
		end, used := time.Now().Add(period), CPUTime(p.PID)
		allowed = min(allowed, used+quota) + quota // the process can save one quota
		for ; used < allowed && time.Now().Before(end) && ctx.Err() == nil; used = CPUTime(p.PID) {
			_ = times.Sleep(ctx, min(max((allowed-used)/2, time.Millisecond), time.Until(end))) // the loop checks ctx
		}
		// The process repays at most two quotas, so that a late throttle causes no long freeze.
		for allowed = max(allowed, used-2*quota); allowed+quota <= used; allowed += quota {
			end = end.Add(period)
		}
		return time.Until(end)
	})
}
