//go:build linux && e2e

package isolation

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/internal/base/tcp"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/kinds"
)

// node is the drm that is judged, with its network.
type node struct {
	isVirtual bool
	timeout   time.Duration // of every request of every account
	listen    func() net.Listener
	putSpecs  func(kind string, specs map[string]string)
	publish   func(seq int) // an event for the webhooks; nil in virtual time
	readLog   func() string
}

// startProcesses starts etcd and a node.
func startProcesses(t *testing.T, program string) node {
	f, err := fleet.New(fleet.Config{
		Program: program, Dir: t.ArtifactDir(), Client: etcdtest.Client(t, etcdtest.Processes(t, 1).Endpoints()), Prefix: "/drm/",
		Flags:   []string{"--ttl=30s", "--log-level=warn", fleet.WaitForEtcdFlag},
		Prepare: func(_ string, cmd *exec.Cmd) { cmd.Stdout = nil },
	})
	must(t, err)
	t.Cleanup(f.Close)
	n, err := f.Start(t.Context(), "n")
	must(t, err)
	return node{
		timeout: 5 * time.Minute, listen: func() net.Listener { return nil }, readLog: n.Log,
		putSpecs: func(kind string, specs map[string]string) {
			values := map[string]string{}
			for id, spec := range specs {
				values[cluster.ResourcePath(cluster.Key{Kind: kind, ID: id})] = spec
			}
			must(t, f.PutAll(t.Context(), values))
		},
		publish: func(seq int) {
			must(t, f.Put(t.Context(), fmt.Sprintf("topics/%s/e%d", eventTopic, seq), fmt.Sprintf(`{"type": "changed", "data": {"seq":%d}}`, seq)))
		},
	}
}

// startVirtualNode starts a node in the caller's synctest bubble. Only one may run at a time.
func startVirtualNode(t *testing.T) node {
	var listeners sync.Map // *bufconn.Listener by address
	tcp.DialInMemory = func(ctx context.Context, addr string) (net.Conn, error) {
		l, _ := listeners.Load(addr)
		return l.(*bufconn.Listener).DialContext(ctx)
	}
	t.Cleanup(func() { time.Sleep(time.Minute) }) // lets idle connections and pending timers end
	c, log, port := drmtest.New(t), &logBuffer{}, 0
	c.StartWith(drm.Options{Log: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))}, func(n *drm.Node) {
		kinds.Add(n, kinds.Options{AllowLoopback: true, SecretDirs: []string{os.TempDir()}})
	})
	return node{
		isVirtual: true, timeout: 10 * time.Second, readLog: log.String,
		listen: func() net.Listener {
			port++
			l := memoryListener{bufconn.Listen(4 << 10), &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}}
			listeners.Store(l.addr.String(), l.Listener)
			return l
		},
		putSpecs: func(kind string, specs map[string]string) {
			for id, spec := range specs {
				c.Put(kind, id, spec)
			}
		},
	}
}

type memoryListener struct {
	*bufconn.Listener
	addr net.Addr
}

func (l memoryListener) Addr() net.Addr { return l.addr }

// logBuffer is a strings.Builder that is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
