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
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/fleet"
	"github.com/drm-cluster/drm/test/recorder"
)

// testCluster is a cluster of real nodes on a real etcd, with a server that sees every connection, and an operator at a shell.
type testCluster struct {
	*fleet.Fleet
	t   *testing.T
	ctx context.Context
	rec *recorder.Server
	env []string

	etcd *clientv3.Client
	shop *shopReceiver // nil: there is none
}

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // for all that a test does, however busy the machine is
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
		Flags:   []string{"--ttl=1m", fleet.Patient}, // no lease runs out because the machine is busy
		Prepare: func(_ string, cmd *exec.Cmd) { cmd.Env = append(cmd.Env, beDRM+"=1") },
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

// put puts a resource; more are fields of its spec.
func (s *testCluster) put(kind, id, more string) {
	s.t.Helper()
	spec := fmt.Sprintf(`{"url": %q, "reconnect": {"initial": "100ms"}%s}`, s.rec.URL(id), more)
	if err := s.Put(s.ctx, cluster.ResourcePath(cluster.Key{Kind: kind, ID: id}), spec); err != nil {
		s.t.Fatal(err)
	}
}

// awaitConnections waits until so many resources have a connection.
func (s *testCluster) awaitConnections(n int) {
	s.t.Helper()
	if err := s.rec.Wait(s.ctx, func(r recorder.Record) bool { return r.Held == n && r.Open == n }); err != nil {
		s.t.Fatalf("%d connections: %v", n, err)
	}
}

// start runs nodes, one after the other.
func (s *testCluster) start(flags ...string) {
	s.t.Helper()
	for _, line := range flags {
		words := strings.Fields(line)
		if _, err := s.Start(s.ctx, words[0], words[1:]...); err != nil {
			s.t.Fatal(err)
		}
	}
}

// awaitHeld waits until somebody holds a resource.
func (s *testCluster) awaitHeld(key cluster.Key) {
	s.t.Helper()
	for answer := range s.etcd.Watch(s.ctx, "/drm/"+cluster.ClaimPath(key), clientv3.WithRev(1)) {
		if slices.ContainsFunc(answer.Events, func(e *clientv3.Event) bool { return e.Type == clientv3.EventTypePut }) {
			return
		}
	}
	s.t.Fatalf("nobody holds %s", key)
}

// shopReceiver is a receiver that takes some events, and all once it is mended.
type shopReceiver struct {
	*httptest.Server
	host   string
	mended atomic.Bool
}

// ServeHTTP implements http.Handler: it answers by the event's id.
func (r *shopReceiver) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	if _, err := io.Copy(io.Discard, q.Body); err != nil {
		return
	}
	id := q.Header.Get("Webhook-Id")
	switch {
	case id == "o-4":
		http.Error(w, "no such customer", http.StatusBadRequest)
	case r.mended.Load():
	case id == "o-2":
		http.Error(w, "closed until noon", http.StatusServiceUnavailable)
	case id == "o-3":
		panic(http.ErrAbortHandler) // the connection ends, without an answer
	}
}

// publishOrders puts a webhook and publishes events of which one is taken, one refused for now, one left without an answer and
// one refused for good.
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

// awaitDelivered waits until nothing is in doubt or waits any more.
func (s *testCluster) awaitDelivered() {
	s.t.Helper()
	s.awaitWebhookState("that all is well", func(names, noted string) bool {
		return !strings.Contains(names, "doubt/") && !strings.Contains(names, "waiting/") && noted == "[]"
	})
}

// awaitWebhookState waits until the names of what is kept of the webhook, and what is noted of trouble with it, are as they should
// be.
func (s *testCluster) awaitWebhookState(what string, so func(names, noted string) bool) {
	s.t.Helper()
	eventually(s.t, what, func() bool {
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
