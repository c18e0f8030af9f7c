package redisconn

import (
	"context"
	"errors"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// A feed on an overloaded node waits longer for a reply, but still detects a dead connection.
func TestOverloadExtendsTheTimeout(t *testing.T) {
	for isOverloaded, want := range map[bool]time.Duration{false: time.Second, true: 61 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			plain, server := net.Pipe()
			defer server.Close()
			c, began, cpu := &Conn{wire: newLimitConn(plain, plain)}, time.Now(), limit.NewCPU(nil)
			if isOverloaded {
				cpu = limit.NewCPU(func() uint64 { return uint64(time.Since(began)) })
			}
			c.TakeTurns(cpu.Bind(t.Context()))
			_ = c.wire.SetReadDeadline(began.Add(time.Second))
			if _, err := c.wire.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != want {
				t.Errorf("want a timeout after %s, got %v after %s", want, err, time.Since(began))
			}
		})
	}
}

// fullConn always has more data.
type fullConn struct{ net.Conn }

func (fullConn) Read(b []byte) (int, error) { return len(b), nil }

// The messages of a backlog wait for their turns. If its reads did too, each buffer would cost a turn of every busy run.
func TestReadsOfABacklogTakeNoTurns(t *testing.T) {
	const runs, reads = 50, 40
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	work := func() {
		for began := time.Now(); time.Since(began) < time.Millisecond; {
			continue
		}
	}
	ctx, cancel := context.WithCancel(limit.NewCPU(nil).Bind(t.Context()))
	var turns atomic.Int64
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for range runs {
		running.Go(func() {
			pacer := limit.NewPacer(ctx)
			for ; ctx.Err() == nil; turns.Add(1) {
				pacer.Pace(ctx)
				work()
			}
		})
	}
	for turns.Load() < 4*runs {
		runtime.Gosched()
	}
	c := &idleTimeoutConn{Conn: fullConn{}, ctx: ctx, pacer: limit.NewPacer(ctx)}
	buffer, waits := make([]byte, readBufferSize), 0
	for range reads {
		before := turns.Load()
		if _, _ = c.Read(buffer); turns.Load() > before {
			waits++
		}
		work()
	}
	if waits > reads/4 { // the scheduler may interrupt a read too
		t.Errorf("want no turns of others during a read, got some during %d of %d", waits, reads)
	}
}
