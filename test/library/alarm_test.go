package library_test

import (
	"bufio"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// watchPhases starts a Watch of the jobs. awaitPhases waits until that watch has shown the wanted phase for each.
func watchPhases(t *testing.T, node *drm.Node) (awaitPhases func(want map[string]string)) {
	statuses, done, phases := make(chan drm.Status), make(chan struct{}), map[string]string{}
	go func() {
		defer close(done)
		for status, err := range node.Watch(t.Context(), "job") {
			if err != nil {
				t.Errorf("Watch on %s: %v", node.ID(), err)
			}
			select {
			case statuses <- status:
			case <-t.Context().Done():
			}
		}
	}()
	t.Cleanup(func() { <-done })
	return func(want map[string]string) {
		t.Helper()
		for ctx := timeoutContext(t); !maps.Equal(phases, want); {
			select {
			case status := <-statuses:
				phases[status.ID] = status.Phase
			case <-ctx.Done():
				t.Fatalf("Watch on %s shows %v, want %v", node.ID(), phases, want)
			}
		}
	}
}

// followChanges opens /v1/changes. awaitLine skips lines until one has all parts.
func followChanges(t *testing.T, node *drm.Node) (awaitLine func(parts ...string)) {
	server := httptest.NewServer(node.Handler())
	t.Cleanup(server.Close)
	request, _ := http.NewRequestWithContext(timeoutContext(t), http.MethodGet, server.URL+"/v1/changes", nil)
	answer, err := server.Client().Do(request)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { answer.Body.Close() })
	lines := bufio.NewScanner(answer.Body)
	return func(parts ...string) {
		t.Helper()
		for lines.Scan() {
			if containsAll(parts...)(lines.Text()) {
				return
			}
		}
		t.Fatalf("/v1/changes has no line with %q: %v", parts, lines.Err())
	}
}

func containsAll(parts ...string) func(string) bool {
	return func(text string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
	}
}

// During an alarm, the holder reports what it can't store, and other nodes report that they don't know.
func TestReportsDuringAnAlarm(t *testing.T) {
	t.Parallel()
	etcd, turn := etcdtest.Start(t), make(chan struct{})
	holder, _ := runNode(t, drm.Options{ID: "holder", Endpoints: etcd.Endpoints()}, func(n *drm.Node) {
		n.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
			switch r.ID {
			case "done":
				return nil
			case "recovers":
				r.Report("failing", errors.New("old trouble"))
			}
			select {
			case <-turn:
			case <-ctx.Done():
			}
			if r.Report("working", nil); r.ID == "fails" {
				r.Report("stuck", errors.New("new trouble"))
			}
			return holdUntilDone(ctx, r)
		})
	})
	other, _ := runNode(t, drm.Options{ID: "other", Endpoints: etcd.Endpoints()}, func(n *drm.Node) { n.HandleFunc("idle", holdUntilDone) })
	for _, id := range []string{"done", "fails", "recovers"} {
		if err := holder.Put(t.Context(), "job", id, nil); err != nil {
			t.Fatal(err)
		}
	}
	var cron sync.WaitGroup
	t.Cleanup(cron.Wait)
	cron.Go(func() {
		_ = other.Cron(t.Context(), "yearly", "@yearly", func(context.Context, time.Time) error { return nil })
	})
	expect := func(node *drm.Node, path string, parts ...string) {
		t.Helper()
		awaitResponse(t, node.Handler(), path, http.StatusOK, containsAll(parts...))
	}
	onHolder, onOther := watchPhases(t, holder), watchPhases(t, other)
	before := map[string]string{"done": "done", "fails": "running", "recovers": "troubled"}
	onHolder(before)
	onOther(before)
	expect(other, "/v1/schedules/yearly", `"phase": "scheduled"`)
	expect(holder, "/v1/history")
	awaitChange := followChanges(t, holder)

	etcd.SetAlarm(t, pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE)
	awaitChange("event: reset")
	awaitChange(`"job/fails"`, `"phase":"running"`)
	close(turn)
	awaitChange(`"job/fails"`, `"phase":"troubled"`, "new trouble")
	awaitChange(`"alarm":"NOSPACE"`)
	after := map[string]string{"done": "done", "fails": "troubled", "recovers": "running"}
	onHolder(after)
	onOther(map[string]string{"done": "done", "fails": "unknown", "recovers": "unknown"})
	expect(holder, "/v1/resources?state=stuck", `"fails"`, `"phase": "troubled"`, "new trouble")
	expect(holder, "/v1/resources/job/fails/explain", `"phase": "troubled"`, "new trouble")
	expect(other, "/v1/resources/job/fails", `"phase": "unknown"`, `"state": "unknown"`, "NOSPACE")
	expect(other, "/v1/schedules/yearly", `"phase": "unknown"`, "NOSPACE")
	for _, node := range []*drm.Node{holder, other} {
		expect(node, "/v1/cluster", `"alarm": "NOSPACE"`)
		expect(node, "/metrics", `drm_etcd_alarm{alarm="NOSPACE"} 1`, `drm_etcd_alarm{alarm="CORRUPT"} 0`)
	}

	etcd.SetAlarm(t, pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE)
	awaitChange("event: reset")
	onOther(after) // the holder has stored the failure
	expect(other, "/metrics", `drm_etcd_alarm{alarm="NOSPACE"} 0`)

	etcd.SetAlarm(t, pb.AlarmRequest_ACTIVATE, pb.AlarmType_CORRUPT)
	defer etcd.SetAlarm(t, pb.AlarmRequest_DEACTIVATE, pb.AlarmType_CORRUPT)
	expect(holder, "/v1/board?q=fails", `"alarm":"CORRUPT"`, `"phase":"troubled"`)
	expect(other, "/v1/board?q=recovers", `"alarm":"CORRUPT"`, `"phase":"unknown"`)
}
