//go:build e2e

package redisconn_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// When the member in url is frozen or dead, Dial connects to another one, unless the spec forbids its port.
func TestDialFallsBackToAnotherMember(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t)
	_, port, _ := strings.Cut(first.Addr, ":")
	d := newLocalDialer()
	frozen, dead := `"url": "`+first.URL()+`", "dial_timeout": "2s"`, `"url": "`+first.URL()+`"`
	restricted := dead + `, "network": {"ports": [` + port + `]}`
	want := slices.Sorted(slices.Values([]string{first.Addr, second.Addr}))
	for _, fields := range []string{frozen, dead} {
		if got, err := d.Masters(t.Context(), mustTarget(t, "{"+fields+"}")); !slices.Equal(got, want) {
			t.Fatalf("the masters are %v (%v), want %v", got, err, want)
		}
	}
	if _, err := d.Masters(t.Context(), mustTarget(t, "{"+restricted+"}")); err == nil || !strings.Contains(err.Error(), "network.ports") {
		t.Errorf("with a master's port forbidden: error %v, want one that names network.ports", err)
	}
	if conn := mustDial(t, d, dead); conn.Addr != first.Addr {
		t.Errorf("connected to %s, want the member in url", conn.Addr)
	}
	first.Stop()
	if conn := mustDial(t, d, frozen); conn.Addr != second.Addr {
		t.Error("connected to the frozen member, want the other")
	}
	first.Kill()
	if conn := mustDial(t, d, dead); conn.Addr != second.Addr {
		t.Errorf("connected to %s, want the other member", conn.Addr)
	}
	if _, err := d.Dial(t.Context(), mustTarget(t, "{"+restricted+"}"), ioTimeout); err == nil || !strings.Contains(err.Error(), first.Addr) {
		t.Errorf("with the other member forbidden: error %v, want that of the member in url", err)
	}
}

// A server without a cluster has no masters, whatever the user may do and whether or not it knows HELLO.
func TestStandaloneHasNoMasters(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{nil, {"--user", "default", "on", "nopass", "+ping"}, {"--rename-command", "HELLO", ""}} {
		s := redistest.Start(t, args...)
		if got, err := newLocalDialer().Masters(t.Context(), mustTarget(t, `{"url": "`+s.URL()+`"}`)); got != nil || err != nil {
			t.Errorf("%q: the masters are %v (%v), want none", args, got, err)
		}
	}
}
