//go:build linux

package campaign

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/fleet"
	"github.com/drm-cluster/drm/test/recorder"
)

const (
	siteNodes     = 3
	siteResources = 12
)

// site is a cluster for one ordinary event. Each event needs an etcd that is set up in its own way.
type site struct {
	t      testing.TB
	dir    string
	ttl    time.Duration
	etcd   *etcdtest.Cluster
	client *clientv3.Client
	rec    *recorder.Server

	// What prepare may change.
	endpoints []string // as the nodes are told
	flags     []string // of the nodes
	hosts     string   // the nodes' /etc/hosts; empty: the machine's
}

// playOrdinary makes an event on a new site, and returns an error if a connection was closed.
func playOrdinary(t testing.TB, program string, event ordinaryEvent, ttl time.Duration) error {
	t.Helper()
	s := &site{t: t, dir: t.TempDir(), ttl: ttl, flags: []string{fleet.Patient, "--ttl=" + ttl.String()}}
	if os.Getenv(insideVariable) != "" {
		s.must(run("ip", "link set lo up"))
	} else if event.needsNetwork {
		t.Skipf("LEFT OUT: it needs a network of its own, and that needs %v", lacking())
	}
	var err error
	s.rec, err = recorder.Start("127.0.0.1")
	s.must(err)
	t.Cleanup(s.rec.Close)
	s.etcd = etcdtest.Processes(t, memberCount, event.etcdFlags...)
	s.endpoints, s.client = s.etcd.Endpoints(), etcdtest.Client(t, s.etcd.Endpoints())
	for i := range siteResources {
		_, err := s.client.Put(t.Context(), "/drm/"+cluster.ResourcePath(key(resourceID(i))), fmt.Sprintf(`{"url": %q}`, s.rec.URL(resourceID(i))))
		s.must(err)
	}
	if event.prepare != nil {
		event.prepare(s)
	}
	nodes := s.startNodes(program)
	defer nodes.Close()

	began := time.Now()
	event.happen(s)
	s.pause(ttl / 2) // a node that has not recovered loses its trust by then
	closed := 0
	for _, conn := range s.rec.Record().Conns {
		if conn.Closed.After(began) {
			closed++
		}
	}
	if closed > 0 {
		return fmt.Errorf("%d connections were closed; the log of one node ends with:\n%s", closed, nodes.Nodes()[0].Tail())
	}
	return nil
}

// startNodes returns when the nodes hold all resources, and balancing has come to rest.
func (s *site) startNodes(program string) *fleet.Fleet {
	nodes, err := fleet.New(fleet.Config{
		Program: program, Dir: s.dir, Client: s.client, Prefix: "/drm/", Endpoints: s.endpoints, Flags: s.flags, Prepare: s.mountHosts,
	})
	s.must(err)
	s.t.Cleanup(nodes.Close)
	for i := range siteNodes {
		_, err := nodes.Launch(nodeID(i+1), "--log-level=info")
		s.must(err)
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), insists)
	defer cancel()
	for ever := -1; ever != s.rec.Record().Ever; s.pause(3 * time.Second) {
		s.must(s.rec.Wait(ctx, func(r recorder.Record) bool { return r.Held == siteResources }))
		ever = s.rec.Record().Ever
	}
	return nodes
}

func (s *site) clientOf(m *etcdtest.Member) *clientv3.Client {
	return etcdtest.Client(s.t, []string{m.Endpoint})
}

// pause lets a fault last.
func (s *site) pause(d time.Duration) { s.must(times.Pause(s.t.Context(), d)) }

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
