package command

import (
	"os"
	"syscall"
	"time"
)

// mergeWindow is the time within which several SIGTERMs are one request.
const mergeWindow = 250 * time.Millisecond

// MergeTerms relays signals until in is closed, and drops each SIGTERM that closely follows another. pkill, timeout and
// systemd signal several processes of drm, so one request may arrive twice. It must not end the grace period.
func MergeTerms(in <-chan os.Signal) chan os.Signal {
	out := make(chan os.Signal, cap(in))
	go func() {
		defer close(out)
		var last time.Time
		for s := range in {
			if s == syscall.SIGTERM {
				if time.Since(last) < mergeWindow {
					continue
				}
				last = time.Now()
			}
			out <- s
		}
	}()
	return out
}
