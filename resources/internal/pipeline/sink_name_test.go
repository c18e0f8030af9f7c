package pipeline

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// The start of a feed whose id is altered is logged, but that of a thousand doesn't flood the log.
func TestAlteredIDsAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nameWarnings = &rate.Sometimes{First: nameWarnings.First, Interval: nameWarnings.Interval}
		var log strings.Builder
		kind := &Kind{Budgets: &pacing.Budgets{}, Log: slog.New(slog.NewTextHandler(&log, nil)), Sinks: sink.NewSet(sink.Options{})}
		for i := range 1000 {
			f := kind.Open(t.Context(), cluster.Claim{
				Key: cluster.Key{Kind: "websocket", ID: fmt.Sprint("jo+", i)}, Held: t.Context(), Report: func(cluster.Condition) {},
				Spec: []byte(`{"sink": {"type": "event", "topic": "a.{id}"}}`),
			}, Config{})
			f.CloseBuffer(nil)
			_ = f.Close(nil)
		}
		if got := strings.Count(log.String(), "{id} in sink.topic"); got != 20 || !strings.Contains(log.String(), "a.jo_0") {
			t.Errorf("want 20 warnings that begin with a.jo_0, got %d: %.300s", got, &log)
		}
	})
}
