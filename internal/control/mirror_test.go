package control

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/lease"
)

// specBackend is a store in memory whose statuses and reports are empty. It supports only writes and watches.
type specBackend struct {
	Backend
	client *clustertest.Client
}

func (b specBackend) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	return b.client.Commit(ctx, ops)
}

func (b specBackend) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	return b.client.Follow(ctx, out)
}

func (specBackend) FollowRange(ctx context.Context, _ lease.Range, out chan<- cluster.Batch) error {
	select {
	case out <- cluster.Batch{Listing: true, Complete: true}:
		<-ctx.Done()
	case <-ctx.Done():
	}
	return ctx.Err()
}

// startCache returns a client whose cache is running and lags behind the store by a second.
func startCache(t *testing.T, memory *clustertest.Memory) *Client {
	t.Helper()
	client := memory.Client("a")
	client.Adjust(func(n *clustertest.Network) { n.Watch = clustertest.Span{Min: time.Second, Max: time.Second} })
	c := New(Config{Store: NewStore(specBackend{client: client}, client.Clock)})
	go func() { _ = c.RunCache(t.Context()) }()
	synctest.Wait()
	return c
}

func commitSpec(t *testing.T, c *Client, spec string) {
	t.Helper()
	if _, err := c.cfg.Store.Commit(t.Context(), []cluster.Op{{Path: cluster.ResourcePath(keyA), Value: []byte(spec)}}); err != nil {
		t.Fatal(err)
	}
}

func expectSpec(t *testing.T, c *Client, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	e, err := c.Get(ctx, keyA)
	if err != nil {
		t.Fatal(err)
	}
	if string(e.Spec.Value) != want {
		t.Errorf("Get returned the spec %s, want %s", e.Spec.Value, want)
	}
}

func TestGetDropsItsCacheAtARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := clustertest.NewMemory(1)
		c := startCache(t, memory)
		commitSpec(t, c, `{"v":1}`)
		expectSpec(t, c, `{"v":1}`)
		backup := memory.Snapshot()
		commitSpec(t, c, `{"v":2}`)
		expectSpec(t, c, `{"v":2}`)
		memory.Restore(backup)
		synctest.Wait()
		expectSpec(t, c, `{"v":1}`)
	})
}

func TestGetReflectsOwnWriteWhenASlowWatchNoticesARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := clustertest.NewMemory(1)
		c := startCache(t, memory)
		commitSpec(t, c, `{"v":1}`)
		expectSpec(t, c, `{"v":1}`)
		resume := make(chan struct{})
		go func() { _ = c.Follow(t.Context(), "", func(*Mirror) bool { <-resume; return true }) }()
		time.Sleep(time.Second)
		memory.Restore(memory.Snapshot())
		time.Sleep(time.Second)
		expectSpec(t, c, `{"v":1}`)

		commitSpec(t, c, `{"v":2}`)
		close(resume)
		synctest.Wait()
		expectSpec(t, c, `{"v":2}`)
	})
}
