package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/recorder"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// testCluster is a cluster of real nodes on a real etcd, with a server that records every connection.
type testCluster struct {
	*fleet.Fleet
	t   *testing.T
	ctx context.Context
	rec *recorder.Server
	env []string

	etcd *clientv3.Client
	shop *shopReceiver // may be nil
}

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // for the whole test, even on a loaded machine
	t.Cleanup(cancel)
	etcd := etcdtest.Start(t)
	s := &testCluster{t: t, ctx: ctx, env: etcdEnv(etcd.Endpoint)}
	s.rec, err = recorder.Start("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.rec.Close)
	s.etcd = etcdtest.Client(t, etcd.Endpoints())
	s.Fleet, err = fleet.New(fleet.Config{
		Program: program, Dir: t.TempDir(), Client: s.etcd, Prefix: "/drm/",
		Flags:   []string{"--ttl=1m", fleet.WaitForEtcdFlag}, // no lease may expire because the machine is loaded
		Prepare: func(_ string, cmd *exec.Cmd) { cmd.Env = append(cmd.Env, beDRM+"=1", canaryVariable+"="+sentSecret) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.Close()
		if r := s.rec.Record(); len(r.Overlaps) > 0 {
			t.Errorf("a resource had two connections: %+v", r.Overlaps[0])
		}
	})
	return s
}

// put creates a resource. more holds additional fields of its spec.
func (s *testCluster) put(kind, id, more string) {
	s.t.Helper()
	spec := fmt.Sprintf(`{"url": %q, "reconnect": {"initial": "100ms"}%s}`, s.rec.URL(id), more)
	if err := s.Put(s.ctx, cluster.ResourcePath(cluster.Key{Kind: kind, ID: id}), spec); err != nil {
		s.t.Fatal(err)
	}
}

// awaitConnections waits until n resources have a connection.
func (s *testCluster) awaitConnections(n int) {
	s.t.Helper()
	if err := s.rec.Wait(s.ctx, func(r recorder.Record) bool { return r.Held == n && r.Open == n }); err != nil {
		s.t.Fatalf("%d connections: %v", n, err)
	}
}

// start starts one node for each element of flags, in order.
func (s *testCluster) start(flags ...string) {
	s.t.Helper()
	for _, line := range flags {
		words := strings.Fields(line)
		if _, err := s.Start(s.ctx, words[0], words[1:]...); err != nil {
			s.t.Fatal(err)
		}
	}
}

// awaitHeld waits until the resource has a holder.
func (s *testCluster) awaitHeld(key cluster.Key) {
	s.t.Helper()
	for answer := range s.etcd.Watch(s.ctx, "/drm/"+cluster.ClaimPath(key), clientv3.WithRev(1)) {
		if slices.ContainsFunc(answer.Events, func(e *clientv3.Event) bool { return e.Type == clientv3.EventTypePut }) {
			return
		}
	}
	s.t.Fatalf("no node holds %s", key)
}

// shopReceiver is a webhook receiver that accepts only some events until the test fixes it.
type shopReceiver struct {
	*httptest.Server
	host  string
	fixed atomic.Bool
}

// ServeHTTP implements http.Handler. The response depends on the event's ID.
func (r *shopReceiver) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	if _, err := io.Copy(io.Discard, q.Body); err != nil {
		return
	}
	id := q.Header.Get("Webhook-Id")
	switch {
	case id == "o-4":
		http.Error(w, "no such customer", http.StatusBadRequest)
	case r.fixed.Load():
	case id == "o-2":
		http.Error(w, "closed until noon", http.StatusServiceUnavailable)
	case id == "o-3":
		panic(http.ErrAbortHandler) // close the connection without a response
	}
}

// publishOrders creates a webhook and publishes four events: one is accepted, one fails temporarily, one gets no
// response, and one fails permanently.
func (s *testCluster) publishOrders() {
	s.t.Helper()
	r := &shopReceiver{}
	r.Server = httptest.NewServer(r)
	s.t.Cleanup(r.Close)
	u, err := url.Parse(r.URL)
	if err != nil {
		s.t.Fatal(err)
	}
	r.host, s.shop = u.Host, r
	spec := fmt.Sprintf(`{"url": "%s/in", "topics": ["orders"], "concurrency": 1, "retry": {"schedule": ["1h"], "jitter": 0, "on_status": ["503"]},
		"breaker": {"failures": 0}, "requires": {"node": "c"}, "network": {"allow_http": true, "ports": [%s]}}`, r.URL, u.Port())
	if err := s.Put(s.ctx, cluster.ResourcePath(cluster.Key{Kind: "webhook", ID: "shop"}), spec); err != nil {
		s.t.Fatal(err)
	}
	for n := range 4 {
		if code, _, stderr := callDRM(s.env, "publish", "orders", "--id", fmt.Sprint("o-", n+1), "--data", "{}"); code != exitOK {
			s.t.Fatal(stderr)
		}
	}
	s.awaitWebhookState("the trouble", func(names, noted string) bool {
		return strings.Contains(names, "doubt/") && strings.Contains(names, "dead/") && strings.Contains(noted, "answered 400")
	})
}

// awaitDelivered waits until no event is in doubt or waiting.
func (s *testCluster) awaitDelivered() {
	s.t.Helper()
	s.awaitWebhookState("that all is well", func(names, noted string) bool {
		return !strings.Contains(names, "doubt/") && !strings.Contains(names, "waiting/") && noted == "[]"
	})
}

// awaitWebhookState waits until the names of the webhook's stored state and its status record satisfy the predicate.
func (s *testCluster) awaitWebhookState(what string, so func(names, noted string) bool) {
	s.t.Helper()
	wait.Until(s.t, what, func() bool {
		state, err := s.etcd.Get(s.ctx, "/drm/state/webhook/shop/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil {
			s.t.Fatal(err)
		}
		status, err := s.etcd.Get(s.ctx, "/drm/status/webhook/shop")
		if err != nil {
			s.t.Fatal(err)
		}
		return so(fmt.Sprint(state.Kvs), fmt.Sprint(status.Kvs))
	})
}

// writeTempFile returns the path of a new file with the given content.
func writeTempFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	writeFile(t, path, content)
	return path
}

// callAPI sends a request with backendToken to the first node, and returns the status and the body.
func (s *testCluster) callAPI(method, path, body string) (int, string) {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.ctx, method, "http://"+s.Nodes()[0].Address+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	request.Header = http.Header{"Authorization": {"Bearer " + backendToken}, "Content-Type": {"application/json"}}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		s.t.Fatalf("%s %s: %v\n%s", method, path, err, s.Nodes()[0].Tail())
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return answer.StatusCode, string(text)
}

const backendToken = "token-of-the-backend"
