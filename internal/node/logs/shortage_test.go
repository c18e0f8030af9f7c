package logs

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
)

// newOverloadedNode returns the Shortage and the log of a node whose goroutines are late from now, for the given time.
func newOverloadedNode(length time.Duration) (*Shortage, *strings.Builder) {
	began, log := time.Now(), new(strings.Builder)
	cpu := limit.NewCPU(func() uint64 { return uint64(min(time.Since(began), length)) })
	return NewShortage(slog.New(slog.NewTextHandler(log, nil)), cpu), log
}

// A shortage has one line at each end, and a single long wait has none.
func TestShortageIsLoggedOnce(t *testing.T) {
	for length, want := range map[time.Duration]int{time.Second: 0, 5 * time.Minute: 1} {
		synctest.Test(t, func(t *testing.T) {
			shortage, log := newOverloadedNode(length)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			_ = shortage.Run(ctx)
			if strings.Count(log.String(), LacksCPU) != want || strings.Count(log.String(), "enough CPU") != want || !shortage.LastSeen().IsZero() {
				t.Errorf("after an overload of %v, want %d shortages that are over, got:\n%s", length, want, log)
			}
		})
	}
}

// An overloaded node blames etcd only if etcd stays silent after the overload.
func TestOverloadIsNotBlamedOnEtcd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shortage, log := newOverloadedNode(OutageAfter)
		events := NewEvents(shortage.log)
		defer events.Close()
		events.Outage = NewOutageLogger(shortage.log, shortage)
		time.Sleep(OutageAfter)
		events.Outage.RecordFailure(context.DeadlineExceeded)
		events.Observe(cluster.Event{Type: cluster.ViewStale, Err: errors.New("check etcd")})
		events.Observe(cluster.Event{Type: cluster.TermEnded, Reason: "fenced"})
		if got := log.String(); strings.Contains(got, "etcd") || strings.Count(got, LacksCPU) != 2 {
			t.Errorf("want a warning and the end of the term to blame only the CPU, got:\n%s", got)
		}
		time.Sleep(time.Minute)
		if events.Outage.RecordFailure(context.DeadlineExceeded); !strings.Contains(log.String(), "etcd is unreachable") {
			t.Errorf("want an outage after the overload, got:\n%s", log)
		}
	})
}
