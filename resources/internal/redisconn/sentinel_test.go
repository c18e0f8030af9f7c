//go:build e2e

package redisconn_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

// mustDial connects with the given spec fields until the test ends.
func mustDial(t *testing.T, d *redisconn.Dialer, fields string) *redisconn.Conn {
	t.Helper()
	conn, err := d.Dial(t.Context(), mustTarget(t, "{"+fields+"}"), long.Timeout())
	if err != nil {
		t.Fatalf("dial: %v", err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// After a planned failover, a connection fails with the reason, and the next one reaches the new master, although one
// sentinel still names the old one, which still has its role.
func TestPlannedFailover(t *testing.T) {
	t.Parallel()
	for name, forbidden := range map[string][]any{"all allowed": nil, "only polling allowed": {"-subscribe", "-sentinel|master"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := redistest.StartSentinelGroup(t)
			for _, s := range []*redistest.Server{g.Leader, g.Lagging} {
				s.Do("ACL", append([]any{"SETUSER", "default"}, forbidden...)...)
			}
			d := newLocalDialer()
			conn := mustDial(t, d, g.Fields())
			g.FailOver()
			if _, err := conn.Receive(); err == nil || !strings.Contains(err.Error(), "the master has changed: the sentinels name "+g.New.Addr) {
				t.Fatalf("the connection ended with %v, want the change of master", err)
			}
			conn.Close()
			expectNew := func(who string, d *redisconn.Dialer) {
				if conn := mustDial(t, d, g.Fields()); conn.Addr != g.New.Addr {
					t.Errorf("%s connected to the old master, want the new one", who)
				}
			}
			if forbidden == nil {
				expectNew("a node that starts now", newLocalDialer())
			}
			g.Leader.Kill()
			expectNew("the same node", d)
		})
	}
}

// ConfirmMaster succeeds without a failover, even if no sentinel is left. It fails as soon as a failover has begun.
func TestConfirmMaster(t *testing.T) {
	t.Parallel()
	g := redistest.StartSentinelGroup(t)
	d := newLocalDialer()
	fields := g.Fields() + `, "dial_timeout": "5m"` // also bounds the waits for a sentinel and for the promotion
	conn := mustDial(t, d, fields)
	if err := conn.ConfirmMaster(t.Context()); err != nil {
		t.Errorf("before the failover: %v", err)
	}
	g.BeginFailover()
	if err := conn.ConfirmMaster(t.Context()); err == nil {
		t.Fatal("the old master was confirmed during the failover, want an error")
	}
	conn = mustDial(t, d, fields)
	g.Leader.Kill()
	g.Lagging.Kill()
	if err := conn.ConfirmMaster(t.Context()); err != nil {
		t.Errorf("without sentinels: %v", err)
	}
}

// Connections to one master share a watcher, whatever their database. It ends with the last of them.
func TestOneWatcherPerMaster(t *testing.T) {
	t.Parallel()
	sentinel := redistest.StartSentinel(t, "main", redistest.Start(t))
	countClients := func() int { return strings.Count(fmt.Sprintf("%s", sentinel.Do("CLIENT", "LIST")), "\n") - 1 }
	d := newLocalDialer()
	var conns []*redisconn.Conn
	for db := range 5 {
		conns = append(conns, mustDial(t, d, fmt.Sprintf(`"url": "redis:///%d", "sentinel": {"master": "main", "addrs": [%q]}`, db, sentinel.Addr)))
	}
	sentinel.WaitFor("have one subscriber", func() bool {
		return strings.Contains(fmt.Sprintf("%s", sentinel.Do("CLIENT", "LIST")), " sub=2 ") && countClients() == 2
	})
	for _, conn := range conns {
		conn.Close()
	}
	sentinel.WaitFor("lose the watcher", func() bool { return countClients() == 0 })
}
