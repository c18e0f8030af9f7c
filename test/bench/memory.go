//go:build linux

package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// idleDelay is how long a node idles before its memory is measured. Its start-up garbage has been collected by then.
const idleDelay = 20 * time.Second

// baseConnections is the number of connections at the first memory measurement. It is enough to load the code and state
// that all connections share.
const baseConnections = 500

// measureMemory measures a node's memory for each idle ws:// connection.
func measureMemory(ctx context.Context, s *stage) ([]row, error) {
	return s.measureWebsocketMemory(ctx, "ws://", memoryGoals{alone: 20, node: 45, each: 20}, func(id string) string { return fmt.Sprintf(`{"url": %q}`, recorder.URL(s.recorded.Address, id)) })
}

// measureTLSMemory measures a node's memory for each idle wss:// connection.
func measureTLSMemory(ctx context.Context, s *stage) ([]row, error) {
	return s.measureWebsocketMemory(ctx, "wss://", memoryGoals{alone: 22, node: 60, each: 22}, func(id string) string {
		return fmt.Sprintf(`{"url": "wss://%s/hold/%s", "tls": {"ca_file": %q}}`, s.tlsAddress, id, s.caFile)
	})
}

// measureStreamMemory measures a node's memory for each idle stream of server-sent events, over HTTP/1.1 without TLS.
func measureStreamMemory(ctx context.Context, s *stage) ([]row, error) {
	var open atomic.Int64
	ctx, cancel := context.WithCancel(ctx)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "id: 1\ndata: {}\n\n")
		_ = http.NewResponseController(w).Flush() // a failure shows as an extra stream
		open.Add(1)
		<-ctx.Done()
	}))
	defer server.Close()
	defer cancel()
	all := s.n
	_, each, err := s.measureGrowth(ctx, "http_poll",
		func(id string) string { return fmt.Sprintf(`{"url": "%s/%s", "timeout": "1h"}`, server.URL, id) },
		func() error {
			return waitFor(ctx, "the streams", func() (bool, error) { return open.Load() >= int64(s.n), nil })
		})
	return []row{
		valueRow("memory per idle event stream, all of drm", all, each/(1<<10), "KiB"),
		valueRow("  streams opened to one host", all, float64(open.Load()), "").exactly(float64(all)),
	}, err
}

// measureGrowth starts a node and gives it baseConnections resources, then s.n. It returns the bytes in use after the
// first step, and the bytes for each additional resource. awaitOpen must return when s.n resources are open.
func (s *stage) measureGrowth(ctx context.Context, kind string, spec func(id string) string, awaitOpen func() error) (base, each float64, err error) {
	if _, err := s.Start(ctx, nodeID(0)); err != nil {
		return 0, 0, err
	}
	there := 0
	var used [2]int64
	for i, n := range []int{baseConnections, s.n} {
		specs := map[string]string{}
		for ; there < n; there++ {
			id := fmt.Sprintf("r%d", there)
			specs[cluster.ResourcePath(cluster.Key{Kind: kind, ID: id})] = spec(id)
		}
		if err := s.PutAll(ctx, specs); err != nil {
			return 0, 0, err
		}
		s.n = n
		if err := awaitOpen(); err != nil {
			return 0, 0, err
		}
		used[i], err = s.idleRSS(ctx)
		if err != nil {
			return 0, 0, err
		}
	}
	return float64(used[0]), float64(used[1]-used[0]) / float64(s.n-baseConnections), nil
}

// memoryGoals holds the limits for a connection without a node (alone, KiB), for a node with baseConnections
// connections (node, MiB), and for each additional connection (each, KiB).
type memoryGoals struct{ alone, node, each float64 }

// measureWebsocketMemory measures the memory of idle websockets, with and without a node.
func (s *stage) measureWebsocketMemory(ctx context.Context, scheme string, goal memoryGoals, spec func(id string) string) ([]row, error) {
	all := s.n
	base, each, err := s.measureGrowth(ctx, "websocket", spec, func() error { return s.awaitConnections(ctx, 0) })
	if err != nil {
		return nil, err
	}
	alone, err := measureMemoryWithoutNode(ctx, strings.TrimSuffix(scheme, "://"), all)
	if err != nil {
		return nil, err
	}
	return []row{
		valueRow("memory per idle "+scheme+" connection, of a process that does nothing else", all, alone, "KiB").atMost(goal.alone),
		valueRow(fmt.Sprintf("memory of a node with %d idle %s connections, its supervisor included", baseConnections, scheme), baseConnections, base/(1<<20), "MiB").atMost(goal.node),
		valueRow("  for each one more, all of drm", all, each/(1<<10), "KiB").atMost(goal.each),
	}, nil
}

// idleRSS waits for idleDelay, and returns the total resident memory of all workers and supervisors.
func (s *stage) idleRSS(ctx context.Context) (int64, error) {
	if err := sleep(ctx, idleDelay); err != nil {
		return 0, err
	}
	sum := int64(0)
	for _, node := range s.Nodes() {
		sum += node.Supervisor.RSS() + node.Worker.RSS()
	}
	return sum, nil
}

// measureMemoryWithoutNode runs the websocket package's benchmark, and returns the KiB that a connection uses without a
// node.
func measureMemoryWithoutNode(ctx context.Context, scheme string, n int) (float64, error) {
	cmd := exec.CommandContext(ctx, "go", "test", "-run", "^$", "-bench", "Idle/"+scheme+"$", "-benchtime", fmt.Sprint(n, "x"),
		"github.com/drm-cluster/drm/resources/websocket")
	text, err := cmd.CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("measure websockets alone: %w\n%s", err, text)
	}
	fields := strings.Fields(string(text))
	at := slices.Index(fields, "KiB/conn")
	if at < 1 {
		return 0, fmt.Errorf("measure websockets alone: the benchmark printed no KiB/conn:\n%s", text)
	}
	return strconv.ParseFloat(fields[at-1], 64)
}
