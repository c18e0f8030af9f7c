// Package library_test tests package drm against etcd. Unlike the tests beside that package, these may import any
// module without adding it to users' go.sum.
package library_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

func TestMain(m *testing.M) { os.Exit(etcdtest.Main(m)) }

// logBuffer is a log that can be read while it is written.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (p *logBuffer) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.text.Write(b)
}

// awaitLine waits for a line that contains all parts.
func (p *logBuffer) awaitLine(t *testing.T, parts ...string) {
	t.Helper()
	wait.UntilState(t, fmt.Sprintf("a line with %q", parts), func() (bool, string) {
		p.mu.Lock()
		text := p.text.String()
		p.mu.Unlock()
		for line := range strings.Lines(text) {
			if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
				return true, text
			}
		}
		return false, text
	})
}

// runNode opens a node, lets handle register its handlers, and runs it until the test ends.
func runNode(t *testing.T, o drm.Options, handle func(*drm.Node)) (*drm.Node, *logBuffer) {
	t.Helper()
	log := &logBuffer{}
	o.Log, o.TTL = slog.New(slog.NewTextHandler(log, nil)), time.Minute // allows for a busy machine
	node, err := drm.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	handle(node)
	ended := make(chan error, 1)
	go func() { ended <- node.Run(context.Background()) }()
	t.Cleanup(func() {
		if err := errors.Join(node.Close(), <-ended); err != nil {
			t.Error(err)
		}
	})
	return node, log
}

func holdUntilDone(ctx context.Context, _ *drm.Resource) error {
	<-ctx.Done()
	return nil
}

// etcdClient returns a client of the package's shared etcd.
func etcdClient(t *testing.T) *clientv3.Client {
	t.Helper()
	return etcdtest.Client(t, []string{os.Getenv("ETCDCTL_ENDPOINTS")})
}

// tryOpen returns the error of opening a node with o.
func tryOpen(t *testing.T, o drm.Options) error {
	node, err := drm.Open(t.Context(), o)
	if err == nil {
		t.Cleanup(func() { node.Close() })
	}
	return err
}

func openNode(t *testing.T, o drm.Options) *drm.Node {
	t.Helper()
	o.TTL = time.Hour // no lease expires during the test
	node, err := drm.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	return node
}

// timeoutContext returns a context that ends after long.Timeout.
func timeoutContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	t.Cleanup(cancel)
	return ctx
}

// startWithBackup starts an etcd, and returns a function that restores it to its empty state.
func startWithBackup(t *testing.T) (e *etcdtest.Server, restore func()) {
	t.Helper()
	e = etcdtest.Start(t)
	e.Stop()
	backup := t.TempDir()
	if err := os.CopyFS(backup, os.DirFS(e.Dir)); err != nil {
		t.Fatal(err)
	}
	e.Start(t)
	return e, func() {
		e.Stop()
		e.Dir = backup
		e.Start(t)
	}
}

// openLogged opens a node with a readable log, and closes it when the test ends.
func openLogged(t *testing.T, o drm.Options) (*drm.Node, *logBuffer) {
	t.Helper()
	log := &logBuffer{}
	o.Log = slog.New(slog.NewTextHandler(log, nil))
	node, err := drm.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	return node, log
}
