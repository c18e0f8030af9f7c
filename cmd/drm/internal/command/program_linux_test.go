package command

import (
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/timeouts"
)

func TestMergeTerms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := make(chan os.Signal, 16)
		defer close(in)
		out := DedupSIGTERM(in)
		for range 2 {
			for _, s := range []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGTERM, syscall.SIGINT} {
				in <- s
			}
			time.Sleep(timeouts.SignalMerge.Duration())
		}
		if len(out) != 6 {
			t.Errorf("%d signals were relayed, want 2 SIGTERMs and 4 SIGINTs", len(out))
		}
	})
}
