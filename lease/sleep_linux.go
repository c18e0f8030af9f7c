package lease

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cluster"
)

// SleepUntil returns when Boottime shows until, or ctx ends. Unlike a timer of Go, it is on time after a suspend. It
// returns immediately if the kernel provides no timer, for example because the process has no file descriptor left.
func SleepUntil(ctx context.Context, until cluster.Instant) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return
	}
	timer := os.NewFile(uintptr(fd), "timer")
	defer timer.Close()
	// A busy process notices the deadline sooner than the descriptor.
	if unix.TimerfdSettime(fd, unix.TFD_TIMER_ABSTIME, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(until))}, nil) != nil ||
		timer.SetReadDeadline(time.Now().Add(until.Sub(Boottime()))) != nil {
		return
	}
	defer context.AfterFunc(ctx, func() { _ = timer.Close() })()
	_, _ = timer.Read(make([]byte, 8)) // the caller reads the clock
}
