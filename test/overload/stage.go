//go:build linux && e2e

package overload

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/redistest"
)

const (
	nodes         = 3
	redisPassword = "mock-password"
)

// stage is the cluster and the provider of one scenario. Its methods are for the test's goroutine.
type stage struct {
	scenario
	t         *testing.T
	fleet     *fleet.Fleet
	provider  *provider.Server
	findRedis func() (address string) // starts the server
	edition   int                     // of the specs
	events    int                     // published so far
}

// startStage starts etcd, the provider and the nodes, and slows the scenario's thing down.
func startStage(t *testing.T, program string, sc scenario) *stage {
	s, config := &stage{scenario: sc, t: t}, provider.Config{Slow: sc.slow, Rate: rate}
	if sc.slow == slowCPU {
		config.CAFile = filepath.Join(t.TempDir(), "ca.crt")
	}
	var err error
	s.provider, err = provider.Start(config)
	must(t, err)
	t.Cleanup(s.provider.Close)
	s.findRedis = sync.OnceValue(func() string {
		address, err := s.provider.Relay(redistest.Start(t, "--requirepass", redisPassword).Addr)
		must(t, err)
		return address
	})
	etcd := etcdtest.Processes(t, 1)
	s.fleet, err = fleet.New(fleet.Config{
		Program: program, Dir: t.ArtifactDir(), Client: etcdtest.Client(t, etcd.Endpoints()), Prefix: "/drm/",
		Flags:   []string{"--ttl=30s", "--balance=off", "--log-level=info", fleet.WaitForEtcdFlag},
		Prepare: func(_ string, cmd *exec.Cmd) { prepareNode(cmd); cmd.Stdout = nil },
	})
	must(t, err)
	t.Cleanup(s.fleet.Close)
	for i := range nodes {
		_, err := s.fleet.Launch(fmt.Sprint("n", i))
		must(t, err)
	}
	for _, n := range s.fleet.Nodes() {
		must(t, n.Ready(t.Context()))
		if sc.slow == slowCPU {
			throttle(t, n.Worker.Signal, 25*time.Millisecond, 175*time.Millisecond)
		}
	}
	if pid := etcd.Members[0].PID(); sc.slow == slowEtcd {
		throttle(t, func(signal syscall.Signal) { _ = syscall.Kill(pid, signal) }, 30*time.Millisecond, 370*time.Millisecond)
	}
	return s
}

// prepareNode gives a node one core, the given environment variables, and a lower priority than this process has. The
// providers in this process stand for other machines. If the nodes of all scenarios kept them from the CPU, they would
// really let requests time out.
func prepareNode(cmd *exec.Cmd, env ...string) {
	nice := exec.Command("nice", append([]string{"-n", "5", cmd.Path}, cmd.Args[1:]...)...)
	cmd.Path, cmd.Args = nice.Path, nice.Args
	cmd.Env = append(append(cmd.Env, "GOMAXPROCS=1"), env...)
}

// throttle lets a process run and stand still in turns until the test ends, as a container's CPU limit does.
func throttle(t *testing.T, signal func(syscall.Signal), running, stopped time.Duration) {
	t.Cleanup(fleet.Throttle(t.Context(), signal, func(ctx context.Context) time.Duration {
		_ = times.Sleep(ctx, running) // Throttle checks ctx
		return stopped
	}))
}

// putSpecs writes a new edition of all specs.
func (s *stage) putSpecs() {
	s.edition++
	specs := map[string]string{}
	for i := range accounts {
		id := fmt.Sprint("account-", i)
		spec := s.kind.newSpec(s, id)
		if s.slow == provider.Sink {
			spec["sink"] = addFields(s.provider.Site.NewEndpoint("http", "/sink/"+id), provider.Spec{"type": "http", "timeout": s.findTimeout()})
			spec["emit_gaps"] = false
		}
		text, err := json.Marshal(spec)
		must(s.t, err)
		specs[cluster.ResourcePath(cluster.Key{Kind: s.kind.resourceKind, ID: id})] = string(text)
	}
	must(s.t, s.fleet.PutAll(s.t.Context(), specs))
}

// publishEvent gives each webhook one event. For another kind it does nothing.
func (s *stage) publishEvent() {
	if s.kind == webhooks {
		s.events++
		must(s.t, s.fleet.Put(s.t.Context(), fmt.Sprintf("topics/%s/e%d", eventTopic, s.events), `{"type": "changed", "data": {}}`))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
