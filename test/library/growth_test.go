package library_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// sentBytes returns how many bytes e has sent to its clients.
func sentBytes(t *testing.T, e *etcdtest.Server) int {
	t.Helper()
	response, err := http.Get("http://" + strings.TrimPrefix(e.Endpoint, "http://") + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	page, _ := io.ReadAll(response.Body) // a short page lacks the metric
	match := regexp.MustCompile(`\netcd_network_client_grpc_sent_bytes_total (.*)`).FindSubmatch(page)
	if match == nil {
		t.Fatal("etcd doesn't say how many bytes it has sent")
	}
	sent, _ := strconv.ParseFloat(string(match[1]), 64) // etcd writes a number
	return int(sent)
}

// Two processes take turns to queue. A turn takes about 1 kB, and over 4 kB if waiters follow the whole queue.
func TestALongLockQueueKeepsItsOrderAndItsCost(t *testing.T) {
	t.Parallel()
	const waiters = 100
	e := etcdtest.Start(t)
	etcd := etcdtest.Client(t, e.Endpoints())
	nodes := []*drm.Node{openNode(t, drm.Options{ID: "a", Endpoints: e.Endpoints()}), openNode(t, drm.Options{ID: "b", Endpoints: e.Endpoints()})}
	var calls sync.WaitGroup
	var served, before int
	err := nodes[0].Lock(t.Context(), "x", func(context.Context, int64) error {
		for i := range waiters {
			calls.Go(func() {
				err := nodes[i/2%2].Lock(t.Context(), "x", func(context.Context, int64) error {
					if served++; served != i+1 {
						return fmt.Errorf("waiter %d got turn %d", i+1, served)
					}
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
			wait.Until(t, "the waiter has queued", func() bool {
				keys, err := etcd.Get(t.Context(), "/drm/turns/", clientv3.WithPrefix(), clientv3.WithCountOnly())
				return err == nil && keys.Count == int64(i+2)
			})
		}
		before = sentBytes(t, e)
		return nil
	})
	calls.Wait()
	if each := (sentBytes(t, e) - before) / waiters; err != nil || each > 2500 {
		t.Errorf("etcd sent %d bytes for each turn, want at most 2,500; Lock returned %v", each, err)
	}
}

func TestLoadReadsOnlyItsValue(t *testing.T) {
	t.Parallel()
	const size = 100_000
	e := etcdtest.Start(t)
	before, done := sentBytes(t, e), make(chan error, 1)
	runNode(t, drm.Options{Endpoints: e.Endpoints()}, func(n *drm.Node) {
		n.Singleton("x", func(ctx context.Context, r *drm.Resource) error {
			small, absent := 0, 0
			err := errors.Join(r.Save(ctx, "small-and-large", make([]byte, size)), r.Save(ctx, "small", 7),
				r.Load(ctx, "small", &small), r.Load(ctx, "absent", &absent))
			if err == nil && (small != 7 || absent != 0) {
				err = fmt.Errorf("loaded %d and %d, want 7 and 0", small, absent)
			}
			done <- err
			return holdUntilDone(ctx, r)
		})
	})
	if err, sent := <-done, sentBytes(t, e)-before; err != nil || sent >= size {
		t.Errorf("etcd sent %d bytes, want less than the %d of the value that wasn't loaded; error: %v", sent, size, err)
	}
}
