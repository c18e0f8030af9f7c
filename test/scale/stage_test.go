//go:build linux && e2e

package scale

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
)

// All nodes run in this process. Under the race detector they keep up with only a tenth of the resources.
var (
	resources = flag.Int("resources", long.ForRace(200, 2_000), "resources in the cluster")
	nodes     = flag.Int("nodes", 0, "nodes in TestManyNodes, which is skipped without them")
	ttl       = flag.Duration("ttl", 20*time.Second, "the nodes' TTL; the default allows for a busy machine")
	rolled    = flag.Int("rolled", 1, "nodes that TestManyNodes restarts in turn")
	rest      = flag.Duration("rest", time.Second, "how long to observe the idle cluster")
	dead      = flag.Int("dead", long.ForRace(200, 2_000), "resources of the node that dies in TestDeathOfALargeNode")
	revoked   = flag.Bool("revoked", false, "revoke the dead node's leases, so that etcd deletes its claims before others take them")
	quota     = flag.Int("quota", 2<<30, "etcd's --quota-backend-bytes")
)

const (
	prefix = "/drm/"
	// waitTimeout bounds a whole test. It is not a performance limit.
	waitTimeout = 5 * time.Minute
	// claimsPerLease is the number of claims that drm puts on one lease.
	claimsPerLease = 1000
)

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(m.Run())
}

// stage is a three-member etcd, with clients to set it up.
type stage struct {
	t      *testing.T
	ctx    context.Context
	etcd   *etcdtest.Cluster
	client *clientv3.Client
	store  *lease.Store // for acting as a node or a supervisor
}

func newStage(t *testing.T) *stage {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	etcd := etcdtest.Processes(t, 3, fmt.Sprintf("--quota-backend-bytes=%d", *quota))
	s := &stage{t: t, ctx: ctx, etcd: etcd, client: etcdtest.Client(t, etcd.Endpoints())}
	s.store = s.openStore(lease.Config{})
	return s
}

// openStore returns a lease.Store like a node's. It is closed when the test ends.
func (s *stage) openStore(cfg lease.Config) *lease.Store {
	s.t.Helper()
	cfg.Endpoints, cfg.Prefix = s.etcd.Endpoints(), prefix
	store, err := lease.Open(cfg)
	s.must(err)
	s.t.Cleanup(func() { _ = store.Close() })
	return store
}

func (s *stage) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// resourceKey returns the key of resource i, with an ID of realistic length.
func resourceKey(kind string, i int) cluster.Key {
	return cluster.Key{Kind: kind, ID: fmt.Sprintf("customer-%09d", i)}
}

// applyOps commits n operations, in concurrent transactions of the maximum size.
func (s *stage) applyOps(n int, put func(i int) clientv3.Op) {
	s.t.Helper()
	const each = 128
	starts := make(chan int)
	failed := make(chan error, 1)
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			for from := range starts {
				var ops []clientv3.Op
				for i := from; i < min(from+each, n); i++ {
					ops = append(ops, put(i))
				}
				if _, err := s.client.Txn(s.ctx).Then(ops...).Commit(); err != nil {
					select {
					case failed <- err:
					default:
					}
				}
			}
		})
	}
	for from := 0; from < n; from += each {
		starts <- from
	}
	close(starts)
	group.Wait()
	select {
	case err := <-failed:
		s.t.Fatalf("put %d keys: %v", n, err)
	default:
	}
}

// putResources creates n resources of a kind.
func (s *stage) putResources(kind, spec string, n int) {
	s.t.Helper()
	s.applyOps(n, func(i int) clientv3.Op {
		return clientv3.OpPut(prefix+cluster.ResourcePath(resourceKey(kind, i)), spec)
	})
}

// fakeNode is a node that exists only as keys in etcd. No process runs it.
type fakeNode struct {
	cluster.LeaseReport // the state that its supervisor would have
}

// putFakeNode writes a node with claims on the resources numbered from to to-1. Its leases outlive the test.
func (s *stage) putFakeNode(term cluster.TermID, kind string, from, to int) fakeNode {
	s.t.Helper()
	id := fmt.Sprintf("stranger-%d", term)
	last := (to - from + claimsPerLease - 1) / claimsPerLease // index of its last lease
	for n := range 1 + last {
		_, err := s.store.Grant(s.ctx, term.Lease(n), time.Hour)
		s.must(err)
	}
	node, err := json.Marshal(cluster.Node{
		Term: term, Planners: []int{2}, Reads: cluster.Formats, Kinds: []string{kind}, Weight: 1, TTL: cluster.Duration(8 * time.Second),
		Intake: cluster.Intake{Lease: term.Lease(1), Quota: claimsPerLease},
	})
	s.must(err)
	_, err = s.client.Put(s.ctx, prefix+cluster.NodePath(id), string(node), clientv3.WithLease(clientv3.LeaseID(term.Lease(0))))
	s.must(err)
	value := fmt.Sprintf(`{"node":%q}`, id)
	s.applyOps(to-from, func(i int) clientv3.Op {
		on := clientv3.WithLease(clientv3.LeaseID(term.Lease(1 + i/claimsPerLease)))
		return clientv3.OpPut(prefix+cluster.ClaimPath(resourceKey(kind, from+i)), value, on)
	})
	return fakeNode{cluster.LeaseReport{Node: id, Term: term, Live: []cluster.Span{{Last: last}}}}
}

// crash ends the node's term, as a supervisor does for a crashed worker.
func (g fakeNode) crash(s *stage) {
	s.t.Helper()
	if *revoked {
		g.Node = ""
	}
	s.must(cluster.EndTerm(s.ctx, s.store, g.LeaseReport, "killed", 0))
}

// sleep waits for d. Use it only to observe an idle cluster or to poll.
func (s *stage) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-s.ctx.Done():
		s.t.Fatal(s.ctx.Err())
	}
}

// dependOnSources walks the module, so that any change invalidates the cached result of "go test". That cache doesn't
// track the files of a compiler that a test starts.
func dependOnSources(root string) error {
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && d.Name() == ".git" {
			return filepath.SkipDir
		}
		return err
	})
}

// load is the CPU time of this process and of etcd's members, and the members' resident memory.
type load struct {
	own     time.Duration
	members []time.Duration
	rss     []int64 // bytes
}

// readLoad returns the current load.
func (s *stage) readLoad() load {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	l := load{own: time.Duration(u.Utime.Nano() + u.Stime.Nano())}
	for _, m := range s.etcd.Members {
		l.members = append(l.members, fleet.CPUTime(m.PID()))
		l.rss = append(l.rss, fleet.ReadMemory(m.PID(), "VmRSS"))
	}
	return l
}

func (l load) since(before load) load {
	l.own -= before.own
	for i := range l.members {
		l.members[i] -= before.members[i]
	}
	return l
}

func (l load) String() string {
	text := fmt.Sprintf("%.1f s in the nodes, etcd", l.own.Seconds())
	for i := range l.members {
		text += fmt.Sprintf(" %.1f s (%d MiB)", l.members[i].Seconds(), l.rss[i]>>20)
	}
	return text
}

// traffic is the total that etcd's members have sent.
type traffic struct {
	sent   float64 // bytes to clients
	events float64 // events to watches
}

func (s *stage) readTraffic() (all traffic) {
	s.t.Helper()
	for _, m := range s.etcd.Members {
		answer, err := http.Get(m.Endpoint + "/metrics")
		s.must(err)
		lines := bufio.NewScanner(answer.Body)
		for lines.Scan() {
			name, value, _ := strings.Cut(lines.Text(), " ")
			n, _ := strconv.ParseFloat(value, 64)
			switch name {
			case "etcd_network_client_grpc_sent_bytes_total":
				all.sent += n
			case "etcd_debugging_mvcc_events_total":
				all.events += n
			}
		}
		_ = answer.Body.Close()
		s.must(lines.Err())
	}
	return all
}
