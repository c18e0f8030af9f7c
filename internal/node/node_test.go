package node

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func TestFitTTLKeepsTheToleratedOutage(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 5 * time.Second, DefaultTTL, time.Minute} {
		if got := fitTTL(ttl, time.Second); got != ttl {
			t.Errorf("the default stop timeout changes a TTL of %v to %v", ttl, got)
		}
		want := cluster.TrustWindow(ttl, time.Second, time.Second)
		for stop := time.Second; stop <= maxStopTimeout; stop += stop / 10 {
			if got := cluster.TrustWindow(fitTTL(ttl, stop), time.Second, stop); got < want || got > want+time.Second {
				t.Fatalf("TTL %v, stop timeout %v: tolerates %v, want %v", ttl, stop, got, want)
			}
		}
	}
}

func TestStopTimeoutBounds(t *testing.T) {
	for stop, valid := range map[time.Duration]bool{-1: false, 0: true, 1: true, time.Hour: true, time.Hour + 1: false} {
		c := Config{StopTimeout: stop}
		if err := c.resolveTiming(); (err == nil) != valid || valid && c.StopTimeout < time.Second {
			t.Errorf("a stop timeout of %v becomes %v: %v", stop, c.StopTimeout, err)
		}
	}
}
