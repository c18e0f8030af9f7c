//go:build linux && e2e

package scale

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

// TestNodeAmongMany starts a node process in a cluster whose resources are all held elsewhere. It measures the time to
// join, the current and peak memory, and how quickly the node follows changes.
func TestNodeAmongMany(t *testing.T) {
	long.SkipUnlessLong(t)
	if err := dependOnSources("../.."); err != nil {
		t.Fatal(err)
	}
	const holders = 20
	s := newStage(t)
	n := max(*resources, 10_000) // with fewer, noise dominates the memory per resource
	began := time.Now()
	s.putResources("websocket", `{"url":"wss://127.0.0.1:1/feed/of/things"}`, n)
	for i := range holders {
		s.putFakeNode(cluster.TermID(i+1), "websocket", i*n/holders, (i+1)*n/holders)
	}
	t.Logf("%d resources and as many claims: put in %.1f s; %s", n, time.Since(began).Seconds(), s.describeEtcdSize())
	t.Setenv("CGO_ENABLED", "0") // measure drm as it is released
	t.Setenv("GOFLAGS", strings.ReplaceAll(os.Getenv("GOFLAGS"), "-race", ""))
	program, err := fleet.Build(t.TempDir())
	s.must(err)
	few := s.startProcess(program, "few", "/few/")
	empty := few.readUsage(s)
	_, err = few.Leave(s.ctx)
	s.must(err)
	began = time.Now()
	node := s.startProcess(program, "many", prefix)
	took := time.Since(began)
	peak := node.readUsage(s)
	t.Logf("started, listed and registered in %.1f s; %s", took.Seconds(), s.describeEtcdSize())
	t.Logf("in use, with no resources:   %v", empty)
	t.Logf("in use, right after listing: %v", peak)
	node.awaitRevision(s, s.churn(n/20))
	t.Logf("in use, after changes:       %v", node.readUsage(s))
	s.sleep(*rest) // Go returns memory to the OS gradually
	settled := node.readUsage(s)
	t.Logf("in use, %v later:            %v", *rest, settled)
	each := float64(settled.live-empty.live) / float64(n)
	t.Logf("a resource held elsewhere: %.0f B of live heap, %.0f B of memory in use, %.0f B at most", each,
		float64(settled.rss-empty.rss)/float64(n), float64(settled.peak-empty.rss)/float64(n))
	const most = 800 // bytes; the view and the history need about 500
	if each > most {
		t.Errorf("a resource held elsewhere takes %.0f B; %d are the most", each, most)
	}
}

// process is a node in a separate process.
type process struct {
	*fleet.Node
	debug string // address of its pprof listener
}

// startProcess starts a node process and waits until it has joined the cluster.
func (s *stage) startProcess(program, id, prefix string) process {
	s.t.Helper()
	dir := s.t.TempDir()
	f, err := fleet.New(fleet.Config{Program: program, Dir: dir, Client: s.client, Prefix: prefix, Flags: []string{"--log-level=info", fleet.WaitForEtcdFlag}})
	s.must(err)
	s.t.Cleanup(f.Close)
	debug := ports.Take(s.t, "127.0.0.1")
	n, err := f.Start(s.ctx, id, "--debug-listen="+debug)
	s.must(err)
	return process{n, debug}
}

// memoryUsage is the memory of a process, in bytes.
type memoryUsage struct {
	rss, peak  int64 // resident memory: current and peak
	heap, live int64 // Go heap: before and after a collection
}

func (u memoryUsage) String() string {
	return fmt.Sprintf("%d MiB of memory (%d at most), %d of heap, %d of it live", u.rss>>20, u.peak>>20, u.heap>>20, u.live>>20)
}

func (n process) readUsage(s *stage) memoryUsage {
	s.t.Helper()
	u := memoryUsage{rss: fleet.ReadMemory(n.Worker.PID, "VmRSS"), peak: fleet.ReadMemory(n.Worker.PID, "VmHWM")}
	before, err := n.Metrics(s.ctx)
	s.must(err)
	n.collectGarbage(s) // objects in a sync.Pool survive one collection
	u.heap, u.live = int64(before["go_memstats_heap_inuse_bytes"]), n.collectGarbage(s)
	return u
}

// collectGarbage forces a collection, and returns the size of the heap right after it. A later scrape would also count
// the megabytes that compressing a profile and the metrics takes.
func (n process) collectGarbage(s *stage) (live int64) {
	s.t.Helper()
	answer, err := http.Get("http://" + n.debug + "/debug/pprof/heap?gc=1&debug=1")
	s.must(err)
	defer answer.Body.Close()
	profile, err := io.ReadAll(answer.Body)
	s.must(err)
	_, value, _ := strings.Cut(string(profile), "# HeapAlloc = ")
	_, err = fmt.Sscan(value, &live)
	s.must(err)
	return live
}

// churn deletes and recreates n resources, and returns etcd's revision afterwards.
func (s *stage) churn(n int) int64 {
	s.t.Helper()
	began := time.Now()
	s.applyOps(n, func(i int) clientv3.Op {
		return clientv3.OpDelete(prefix + cluster.ResourcePath(resourceKey("websocket", i)))
	})
	s.putResources("websocket", `{"url":"wss://127.0.0.1:1/feed/of/things"}`, n)
	s.t.Logf("%d resources removed and put again in %.1f s", n, time.Since(began).Seconds())
	status, err := s.client.Status(s.ctx, s.etcd.Endpoints()[0])
	s.must(err)
	return status.Header.Revision
}

// awaitRevision waits until the node's view has reached rev.
func (n process) awaitRevision(s *stage, rev int64) {
	s.t.Helper()
	began := time.Now()
	for {
		var info struct {
			Revision int64 `json:"revision,string"`
		}
		s.must(n.Get(s.ctx, "/v1/cluster", &info))
		if info.Revision >= rev {
			s.t.Logf("the node had seen all of it %.2f s later", time.Since(began).Seconds())
			return
		}
		s.sleep(10 * time.Millisecond)
	}
}

// describeEtcdSize returns the database size and the memory of each member, for the log.
func (s *stage) describeEtcdSize() string {
	s.t.Helper()
	text := "etcd:"
	for _, m := range s.etcd.Members {
		ctx, cancel := context.WithTimeout(s.ctx, waitTimeout)
		status, err := s.client.Status(ctx, m.Endpoint)
		cancel()
		s.must(err)
		text += fmt.Sprintf(" %d MiB of file, %d of memory (%d at most);", status.DbSize>>20, fleet.ReadMemory(m.PID(), "VmRSS")>>20, fleet.ReadMemory(m.PID(), "VmHWM")>>20)
	}
	return text
}
