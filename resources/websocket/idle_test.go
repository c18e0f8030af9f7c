package websocket

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// BenchmarkIdle opens idle connections and reports the total process memory per connection as KiB/conn. The server runs
// in a separate process.
//
//	go test ./resources/websocket -run '^$' -bench Idle -benchtime 15000x
func BenchmarkIdle(b *testing.B) {
	b.Run("ws", func(b *testing.B) { benchmarkIdle(b, "ws", "", "") })
	b.Run("wss", func(b *testing.B) {
		dir := b.TempDir()
		a := certtest.New(b, dir)
		a.Leaf("feed.example")
		benchmarkIdle(b, "wss", filepath.Join(dir, "feed.example"), `, "tls": {"server_name": "feed.example", "ca_file": "`+a.Cert("ca")+`"}`)
	})
}

func benchmarkIdle(b *testing.B, scheme, leaf, fields string) {
	address := startIdleServer(b, leaf)
	runner := New(kindenv.New(newConfig()))
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	var runs sync.WaitGroup
	before := residentKiB(b)
	dialling := make(chan struct{}, 64)
	connected := make(chan struct{}, b.N)
	for i := range b.N {
		dialling <- struct{}{}
		c := cluster.Claim{
			Key:   cluster.Key{Kind: Kind, ID: fmt.Sprint("idle-", i)},
			Spec:  json.RawMessage(`{"url": "` + scheme + `://` + address + `/"` + fields + `}`),
			Epoch: int64(i + 1),
			Node:  "n1",
			Held:  ctx,
			Report: func(c cluster.Condition) {
				if c.State == control.StateConnected && c.Complete == nil { // only a run's final report sets Complete
					<-dialling
					connected <- struct{}{}
				}
			},
		}
		own, stop := context.WithCancelCause(ctx) // the cluster gives each run its own context
		defer stop(nil)
		runs.Go(func() { _ = runner.Run(own, c) })
	}
	for range b.N {
		<-connected
	}
	b.ReportMetric(float64(residentKiB(b)-before)/float64(b.N), "KiB/conn")
	cancel()
	runs.Wait()
}

func startIdleServer(b *testing.B, leaf string) string {
	b.Helper()
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), "DRM_TEST_IDLE_SERVER=1", "DRM_TEST_IDLE_LEAF="+leaf)
	stdin, err := child.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	stdout, err := child.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := child.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = stdin.Close()
		_ = child.Wait()
	})
	address, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		b.Fatal(err)
	}
	return strings.TrimSpace(address)
}

// residentKiB returns the process's resident memory after the garbage collector has released all it can.
func residentKiB(b *testing.B) int {
	b.Helper()
	for range 4 { // pools are emptied by the second collection, and each collection halves stacks
		debug.FreeOSMemory()
	}
	status, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		b.Fatal(err)
	}
	var size, resident int
	if _, err := fmt.Sscan(string(status), &size, &resident); err != nil {
		b.Fatal(err)
	}
	return resident * os.Getpagesize() / 1024
}
