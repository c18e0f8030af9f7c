package manual

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/lease"
)

// waitTimeout is how long a test waits for an expected event.
var waitTimeout = long.Timeout()

// secret is the token that every service accepts.
const secret = "hush"

func TestMain(m *testing.M) {
	long.SetParallelism(long.Count(long.ForRace(3, 8), 2))
	os.Setenv("ETCDCTL_COMMAND_TIMEOUT", "1m") // if a node's first read times out, its feed begins with a gap
	for _, name := range []string{
		"DISCORD_TOKEN", "SLACK_APP_TOKEN", "HOME_ASSISTANT_TOKEN", "TWITCH_CLIENT_ID", "TWITCH_USER_TOKEN", "OKX_KEY", "OKX_PASSPHRASE", "OKX_SECRET",
		"COINBASE_KEY_NAME", "GRAPHQL_TOKEN", "PHOENIX_TOKEN", "SOCKETIO_TOKEN", "GITHUB_TOKEN", "MANUAL_SECRET", "KEY_a",
	} {
		os.Setenv(name, secret)
	}
	os.Exit(m.Run())
}

// testCluster is an in-process cluster with its own etcd and one resource.
type testCluster struct {
	t      *testing.T
	etcd   *etcdtest.Server
	store  *lease.Store
	events chan map[string]any // the messages that the nodes have printed
	nodes  map[string]*node
}

// node is one node of a testCluster.
type node struct {
	*drm.Node
	leave context.CancelFunc
	ended chan struct{}
}

// startCluster starts two nodes that run the spec in a file of examples/. edits are pairs of old and new text to
// replace in the spec.
func startCluster(t *testing.T, file string, edits ...string) *testCluster {
	t.Helper()
	t.Parallel()
	raw, err := os.ReadFile("../../examples/" + file)
	if err != nil {
		t.Fatal(err)
	}
	spec := applyEdits(t, string(raw), edits)
	w := newCluster(t)
	w.startNode("a")
	w.startNode("b")
	path := cluster.ResourcePath(cluster.Key{Kind: filepath.Dir(file), ID: "example"})
	if _, err := w.store.Commit(t.Context(), []cluster.Op{{Path: path, Value: []byte(spec)}}); err != nil {
		t.Fatal(err)
	}
	return w
}

// applyEdits returns spec after edits, which are pairs of old and new text. Each old text must occur.
func applyEdits(t *testing.T, spec string, edits []string) string {
	t.Helper()
	for i := 0; i < len(edits); i += 2 {
		if !strings.Contains(spec, edits[i]) {
			t.Fatalf("the spec has no %s:\n%s", edits[i], spec)
		}
	}
	return strings.NewReplacer(edits...).Replace(spec)
}

// newCluster starts etcd for a cluster without nodes.
func newCluster(t *testing.T) *testCluster {
	t.Helper()
	w := &testCluster{t: t, etcd: etcdtest.Start(t), events: make(chan map[string]any, 1000), nodes: map[string]*node{}}
	w.store = w.open()
	return w
}

func (w *testCluster) open() *lease.Store {
	w.t.Helper()
	store, err := lease.Open(lease.Config{Endpoints: w.etcd.Endpoints()})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = store.Close() })
	return store
}

// startNode starts a node, which ends with the test.
func (w *testCluster) startNode(id string) {
	w.t.Helper()
	ctx, leave := context.WithCancel(context.Background())
	opened, err := drm.Open(ctx, drm.Options{
		Endpoints: w.etcd.Endpoints(), ID: id, DrainTimeout: waitTimeout, Log: slog.New(slog.DiscardHandler), TTL: time.Minute,
		NoBalance: true, // or the example may move by itself, away from a node that also holds the trim resource
	})
	if err != nil {
		w.t.Fatal(err)
	}
	kinds.Add(opened, kinds.Options{Stdout: w, AllowLoopback: true, SecretDirs: []string{os.TempDir()}, SecretEnv: []string{"*"}})
	n := &node{Node: opened, leave: leave, ended: make(chan struct{})}
	w.nodes[id] = n
	go func() {
		defer close(n.ended)
		if err := errors.Join(opened.Run(ctx), opened.Close()); err != nil {
			w.t.Errorf("node %s: %v", id, err)
		}
	}()
	w.t.Cleanup(func() { leave(); <-n.ended })
}

// Write receives the nodes' standard output.
func (w *testCluster) Write(b []byte) (int, error) {
	for line := range bytes.Lines(b) {
		var event map[string]any
		if err := json.Unmarshal(line, &event); err != nil {
			w.t.Errorf("standard output got %q: %v", line, err)
		}
		w.events <- event
	}
	return len(b), nil
}

// nextEvent returns the next event, and the node that received it.
func (w *testCluster) nextEvent() (event map[string]any, node string) {
	w.t.Helper()
	event = receive(w.t, w.events, "no event")
	return event, fmt.Sprint(event["drmnode"])
}

// drainNode shuts a node down gracefully, so that it hands off its resource.
func (w *testCluster) drainNode(from string) {
	w.t.Helper()
	w.nodes[from].leave()
	receive(w.t, w.nodes[from].ended, "node "+from+" did not leave")
}

// receive waits for a value, or for the end of a channel.
func receive[T any](t *testing.T, from <-chan T, otherwise string) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(waitTimeout):
		t.Fatal(otherwise)
		panic("unreachable")
	}
}
