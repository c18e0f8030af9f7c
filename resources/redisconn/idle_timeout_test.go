package redisconn

import (
	"errors"
	"net"
	"os"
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
