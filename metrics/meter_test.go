package metrics

import (
	"context"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

func goversion(t *testing.T) string { t.Helper(); return runtime.Version() }

func TestRequests(t *testing.T) {
	m := newTestMetrics(cluster.Stats{})
	m.Request("commit", 2*time.Millisecond, nil)
	m.Request("commit", 4*time.Millisecond, errTest)
	m.Request("renew", time.Millisecond, context.DeadlineExceeded)
	m.Request("dance", time.Millisecond, nil)
	m.Space(3<<20, 5<<20, 2<<30)
	m.WatchRestart("compacted")
	m.WatchRestart("boredom")
	m.WatchRestart("reconcile")
	expectSeries(t, m, map[string]float64{
		`drm_etcd_request_duration_seconds_count{op="commit"}`: 2,
		`drm_etcd_request_duration_seconds_sum{op="commit"}`:   .006,
		`drm_etcd_request_duration_seconds_count{op="other"}`:  1,
		`drm_etcd_request_errors_total{op="commit"}`:           1,
		`drm_etcd_request_errors_total{op="renew"}`:            1,
		`drm_lease_keepalive_duration_seconds_count`:           1,
		`drm_watch_restarts_total{reason="compacted"}`:         1,
		`drm_watch_restarts_total{reason="other"}`:             1,
		`drm_etcd_used_bytes`:                                  3 << 20,
		`drm_etcd_file_bytes`:                                  5 << 20,
		`drm_etcd_quota_bytes`:                                 2 << 30,
		`drm_reconciles_total`:                                 1,
	})
}

func TestMeter(t *testing.T) {
	m := newTestMetrics(cluster.Stats{})
	meter := m.meter
	meter.Connection("websocket", "", control.StateConnecting)
	meter.Connection("websocket", control.StateConnecting, control.StateConnected)
	meter.Connection("websocket", "", control.StateConnecting)
	meter.Connect("websocket", ConnectOK)
	meter.Receive("websocket")
	meter.Drop("websocket", DropBufferFull, 7)
	meter.Drop("made-up", "mood", 2)
	meter.Miss("websocket", 90*time.Second)
	meter.Miss("websocket", 0)
	meter.Miss("websocket", 0)
	meter.Send(SinkStdout, time.Second, true)
	meter.Send(SinkHTTP, 2*time.Second, false)
	meter.Block(BlockMetadata)
	meter.Trim(TrimMaxEvents, 7)
	expectSeries(t, m, map[string]float64{
		`drm_connections{kind="websocket",state="connected"}`:               1,
		`drm_connections{kind="websocket",state="connecting"}`:              1,
		`drm_connections{kind="redis",state="connected"}`:                   0,
		`drm_connect_attempts_total{kind="websocket",result="ok"}`:          1,
		`drm_messages_received_total{kind="websocket"}`:                     1,
		`drm_messages_dropped_total{kind="websocket",reason="buffer_full"}`: 7,
		`drm_messages_dropped_total{kind="other",reason="other"}`:           2,
		`drm_gaps_total{kind="websocket"}`:                                  3,
		`drm_gap_seconds_total{kind="websocket"}`:                           90,
		`drm_gaps_total{kind="redis"}`:                                      0,
		`drm_sink_send_duration_seconds_sum{sink="stdout"}`:                 1,
		`drm_sink_send_duration_seconds_count{sink="http"}`:                 1,
		`drm_sink_errors_total{sink="http"}`:                                1,
		`drm_sink_errors_total{sink="stdout"}`:                              0,
		`drm_egress_blocked_total{reason="metadata"}`:                       1,
		`drm_events_trimmed_total{reason="max_events"}`:                     7,
		`drm_events_trimmed_total{reason="passed"}`:                         0,
	})
}

func TestDeliveryMeter(t *testing.T) {
	m := newTestMetrics(cluster.Stats{})
	meter := m.meter
	meter.Attempt(Status5xx, 2*time.Second)
	meter.Delivery(FateWaiting)
	meter.Lag(-time.Second)
	meter.InDoubt(3)
	meter.InDoubt(-1)
	meter.Disable(true)
	meter.Breaker("", BreakerClosed)
	meter.Breaker("", BreakerClosed)
	meter.Breaker(BreakerClosed, BreakerOpen)
	meter.Breaker(BreakerOpen, BreakerOpen)
	m.Wrote("done", time.Second)
	m.Wrote("fenced", time.Second)
	expectSeries(t, m, map[string]float64{
		`drm_delivery_attempts_total{result="5xx"}`:               1,
		`drm_delivery_duration_seconds_sum`:                       2,
		`drm_deliveries_total{outcome="waiting"}`:                 1,
		`drm_deliveries_total{outcome="delivered"}`:               0,
		`drm_delivery_lag_seconds_sum`:                            0,
		`drm_delivery_lag_seconds_count`:                          1,
		`drm_webhook_in_doubt`:                                    2,
		`drm_webhook_disabled`:                                    1,
		`drm_breaker_state{state="closed"}`:                       1,
		`drm_breaker_state{state="open"}`:                         1,
		`drm_breaker_state{state="trying"}`:                       0,
		`drm_fence_rejected_total`:                                1,
		`drm_state_write_duration_seconds_count{result="fenced"}`: 1,
	})
}

func TestBacklog(t *testing.T) {
	m, backlog := newKindMetrics(), 7
	m.CollectBacklog(func() int { return backlog })
	expectSeries(t, m, map[string]float64{"drm_event_backlog": 7})
	backlog = 3
	expectSeries(t, m, map[string]float64{"drm_event_backlog": 3})
}

// Exactly the lines that are written are counted, including those of derived loggers.
func TestCountLogs(t *testing.T) {
	m := newTestMetrics(cluster.Stats{})
	var out strings.Builder
	log := slog.New(m.CountLogs(slog.NewTextHandler(&out, nil)))
	log.Debug("below the level")
	log.Info("one")
	log.With("node", "a").Warn("two")
	log.WithGroup("etcd").With("try", 1).Error("three")
	log.Log(t.Context(), slog.LevelWarn+2, "four")
	expectSeries(t, m, map[string]float64{
		`drm_log_messages_total{level="debug"}`: 0,
		`drm_log_messages_total{level="info"}`:  1,
		`drm_log_messages_total{level="warn"}`:  2,
		`drm_log_messages_total{level="error"}`: 1,
	})
	if lines := strings.Count(out.String(), "\n"); lines != 4 || !strings.Contains(out.String(), "etcd.try=1") {
		t.Errorf("the handler behind wrote %d lines, want 4:\n%s", lines, &out)
	}
}
