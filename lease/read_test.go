package lease

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// holdReads blocks batched reads until release is called, which frees one slot.
func holdReads(t *testing.T, s *Store) (release func()) {
	held, free := make(chan struct{}), make(chan struct{})
	t.Cleanup(func() { close(free) })
	for range maxReadBatches {
		go func() {
			_, _, _ = s.readBatcher.Submit(t.Context(), []*pb.RequestOp{nil}, func([]*pb.RequestOp) readResult {
				held <- struct{}{}
				<-free
				return readResult{}
			})
		}()
		<-held
	}
	return func() { free <- struct{}{} }
}

// awaitJoined waits until the open batch has the given number of ranges.
func awaitJoined(t *testing.T, s *Store, ranges int) {
	t.Helper()
	wait.Until(t, "reads to join", func() bool { return s.readBatcher.Len() == ranges })
}

func expectOwnValue(t *testing.T, s *Store, path string) {
	t.Helper()
	if found, err := s.Read(testContext(t), path); err != nil || string(found[0].Value) != path {
		t.Errorf("%s is read as %+v, %v", path, found, err)
	}
}

func TestReadsThatWaitShareARequest(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	s := open(t, etcdtest.Start(t).Endpoints(), func(c *Config) {
		c.Observe = func(op string, _ time.Duration, _ error) {
			if op == "read" {
				requests.Add(1)
			}
		}
	})
	puts := make([]cluster.Op, maxReadKeys+1)
	for i := range puts {
		puts[i] = put(fmt.Sprint("state/", i))
	}
	for some := range slices.Chunk(puts, cluster.MaxCommit) {
		commit(t, s, some...)
	}
	release := holdReads(t, s)
	var reading sync.WaitGroup
	for some := range slices.Chunk(puts, maxReadKeys) {
		for _, op := range some {
			reading.Go(func() { expectOwnValue(t, s, op.Path) })
		}
		awaitJoined(t, s, len(some))
	}
	release()
	if reading.Wait(); requests.Load() != 2 {
		t.Errorf("%d reads took %d requests; want 2", maxReadKeys+1, requests.Load())
	}
	commit(t, s, put("state/later"))
	expectOwnValue(t, s, "state/later")
}

func TestAReadOutlivesTheOneItJoined(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	commit(t, s, put("state/b"))
	holdReads(t, s)
	ctx, giveUp := context.WithCancel(t.Context())
	var reading sync.WaitGroup
	reading.Go(func() {
		if _, err := s.Read(ctx, "state/a"); !errors.Is(err, context.Canceled) {
			t.Errorf("the caller that gave up got %v", err)
		}
	})
	awaitJoined(t, s, 1)
	reading.Go(func() { expectOwnValue(t, s, "state/b") })
	awaitJoined(t, s, 2)
	giveUp()
	reading.Wait()
}

// A read that has waited longer than the request timeout is still sent, if etcd has answered another meanwhile. Reads
// that have timed out together are not repeated one by one.
func TestReadsTimeOutOnlyIfEtcdMakesNoProgress(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	commit(t, s, put("state/a"))
	for _, hasProgressed := range []bool{true, false} {
		queuedAt := Boottime().Add(-2 * s.cfg.RequestTimeout)
		s.readAnsweredAt.Store(int64(map[bool]cluster.Instant{true: Boottime(), false: queuedAt}[hasProgressed]))
		s.readBatcher = limit.NewBatcher[*pb.RequestOp, readResult](maxReadKeys, maxReadBatches)
		release := holdReads(t, s)
		go func() {
			_, _, _ = s.readBatcher.Submit(t.Context(), s.rangeOps([]string{"state/a"}, 0), func(all []*pb.RequestOp) readResult {
				return s.sendReadBatch(testContext(t), all, queuedAt)
			})
		}()
		awaitJoined(t, s, 1)
		joined := make(chan error)
		go func() {
			_, err := s.Read(testContext(t), "state/a")
			joined <- err
		}()
		awaitJoined(t, s, 2)
		release()
		if err := <-joined; hasProgressed && err != nil || !hasProgressed && !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("with progress %t: want success only with progress, got %v", hasProgressed, err)
		}
	}
}

// A read that has waited for most of the request timeout is not sent with the rest of it. Such reads would fill the
// slots, and none would succeed while etcd is slow.
func TestAQueuedReadGetsAWholeTimeout(t *testing.T) {
	t.Parallel()
	slow := newProxy(t, etcdtest.Start(t).Endpoint)
	s := open(t, []string{slow.Endpoint}, func(c *Config) { c.RequestTimeout = time.Minute })
	commit(t, s, put("state/a"))
	slow.delay.Store(int64(2 * time.Second))
	queuedAt := Boottime().Add(time.Second - time.Minute)
	if err := s.sendReadBatch(testContext(t), s.rangeOps([]string{"state/a"}, 0), queuedAt).err; err != nil {
		t.Errorf("want the read to succeed, got %v", err)
	}
}
