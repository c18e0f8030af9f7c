package command

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

const (
	// startsPerCPU is how many runnable threads per CPU a burst of starts may add without being delayed.
	startsPerCPU = 4
	// Each runnable thread beyond that delays the next start by delayPerThread, up to maxStartDelay.
	delayPerThread   = 10 * time.Millisecond
	maxStartDelay    = 250 * time.Millisecond
	loadPollInterval = 4 * time.Millisecond
	// burstGap is the time without a start after which a new burst begins.
	burstGap = time.Second
	// recountDelay is how long a start is delayed before the pacer counts the commands' own threads. Counting is
	// expensive, and happens at most once per burstGap.
	recountDelay = 50 * time.Millisecond
)

// pacer limits the rate of process starts. Hundreds of interpreters that start together would leave the worker no CPU
// time to renew its leases. Commands don't report readiness, so the pacer uses the length of the kernel's run queue.
// The zero value is ready for use.
type pacer struct {
	once sync.Once
	sem  chan struct{} // semaphore of size 1 that guards the fields below

	lastStartAt time.Time
	lastCountAt time.Time
	baseline    int // runnable threads that this burst did not cause
}

// admit waits for the caller's turn and for spare CPU capacity, and then calls start. It returns early if ctx ends.
// isOwn reports whether a process belongs to a command.
func (p *pacer) admit(ctx context.Context, isOwn func(pid int) bool, start func() error) error {
	p.once.Do(func() { p.sem = make(chan struct{}, 1) })
	select {
	case p.sem <- struct{}{}:
		defer func() { <-p.sem }()
	case <-ctx.Done():
	}
	for ctx.Err() == nil {
		if p.hasRoom(countRunnable(), func() int { return countRunnableOf(isOwn) }) {
			p.lastStartAt = time.Now()
			return start()
		}
		_ = times.Sleep(ctx, loadPollInterval) // the loop condition checks ctx
	}
	return ctx.Err()
}

// hasRoom updates the baseline, and reports whether the last start is long enough ago for the given number of runnable
// threads.
func (p *pacer) hasRoom(runnable int, countOwn func() int) bool {
	waited := time.Since(p.lastStartAt)
	if waited >= burstGap || runnable < p.baseline {
		p.baseline = runnable
	} else if waited >= recountDelay && time.Since(p.lastCountAt) >= burstGap { // other programs may have become busy
		p.baseline, p.lastCountAt = max(p.baseline, runnable-countOwn()), time.Now()
	}
	excess := runnable - p.baseline - startsPerCPU*runtime.GOMAXPROCS(0)
	return waited >= min(time.Duration(excess)*delayPerThread, maxStartDelay)
}

// countRunnable returns the number of threads that are running or waiting for a CPU, or 0 if it is unknown.
func countRunnable() (n int) {
	var average float64
	line, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscanf(string(line), "%f %f %f %d/", &average, &average, &average, &n)
	return n
}

// countRunnableOf returns the number of runnable threads in the processes for which matches returns true.
func countRunnableOf(matches func(pid int) bool) (n int) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, _ := strconv.Atoi(entry.Name()); pid == 0 || !matches(pid) {
			continue
		}
		threads, _ := os.ReadDir("/proc/" + entry.Name() + "/task")
		for _, thread := range threads {
			if stat, _ := os.ReadFile("/proc/" + entry.Name() + "/task/" + thread.Name() + "/stat"); bytes.Contains(stat, []byte(") R ")) {
				n++
			}
		}
	}
	return n
}
