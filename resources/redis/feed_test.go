//go:build e2e

package redis

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/metrics"
)

// The resource connects to a server that was down at the start, and reconnects after it is killed and restarted. The
// outage is reported as a gap with its time range. There is no gap before the first connection.
func TestServerDownAndKilled(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Kill()
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "`+s.URL()+`", "channels": ["c"], `+fastReconnect+`}`)
	h.awaitError(control.StateBackingOff, "refused")
	s.Restart()
	h.awaitConnected()
	s.Do("PUBLISH", "c", "1")
	h.expectData("1")
	before := time.Now()
	s.Kill()
	h.awaitError(control.StateBackingOff, "connection lost")
	down := time.Now()
	s.Restart()
	h.awaitConnected()
	from, to := h.expectGap("connection lost")
	if from.After(down) || from.Before(before.Add(-5*time.Second)) || to.Before(down) {
		t.Errorf("the gap goes from %s to %s; the server was killed at %s", from, to, before)
	}
	s.Do("PUBLISH", "c", "2")
	h.expectData("2")
	gaps, gapTime := n.count.Sum("drm_gaps_total"), time.Duration(n.count.Sum("drm_gap_seconds_total")*float64(time.Second))
	if gaps != 1 || (gapTime-to.Sub(from)).Abs() > time.Second { // measured by two different clocks
		t.Errorf("%v gaps of %s counted, want one of %s", gaps, gapTime, to.Sub(from))
	}
}

// An operator repeatedly kills all subscriber connections. Each loss is reported once, and no message is received
// twice.
func TestClientKill(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	spec := `{"url": "` + s.URL() + `", "channels": ["c"], ` + fastReconnect + `}`
	a, b := n.hold("a", spec).awaitConnected(), n.hold("b", spec).awaitConnected()
	quiet := n.hold("quiet", `{"url": "`+s.URL()+`", "channels": ["c"], "emit_gaps": false, `+fastReconnect+`}`).awaitConnected()
	for i := range 3 {
		s.Do("CLIENT", "KILL", "TYPE", "pubsub")
		for _, h := range []*testRun{a, b, quiet} {
			h.awaitState(control.StateBackingOff)
			h.awaitConnected()
		}
		s.Do("PUBLISH", "c", fmt.Sprint(i))
		for _, h := range []*testRun{a, b} {
			h.expectGap("connection lost: EOF")
			h.expectData(fmt.Sprint(i))
		}
		quiet.expectData(fmt.Sprint(i))
	}
}

// A server that hangs with its connections open is detected by the ping timeout.
func TestSilence(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "`+s.URL()+`", "channels": ["c"], "ping": {"interval": "200ms", "timeout": "300ms"}, "dial_timeout": "500ms", `+fastReconnect+`}`).awaitConnected()
	s.Stop()
	defer s.Cont() // after a failure, the run could not unsubscribe from a stopped server
	h.awaitState(control.StateSilent)
	s.Cont()
	h.awaitConnected()
	h.expectGap("i/o timeout")
	s.Do("CLIENT", "PAUSE", "3000", "ALL") // clients stay connected but get no replies
	h.awaitState(control.StateSilent)
	s.Do("CLIENT", "UNPAUSE")
	h.awaitConnected()
	h.expectGap("i/o timeout")
}

// An idle server that answers pings keeps its connection.
func TestQuiet(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "`+s.URL()+`", "channels": ["c"], "ping": {"interval": "100ms", "timeout": "10s"}}`).awaitConnected()
	calls := func() bool {
		info := fmt.Sprintf("%s", s.Do("INFO", "commandstats"))
		_, rest, _ := strings.Cut(info, "cmdstat_ping:calls=")
		count, _, _ := strings.Cut(rest, ",")
		return len(count) > 1 // at least ten
	}
	s.WaitFor("answer pings", calls)
	if got := n.count.Connects()[metrics.ConnectOK]; got != 1 {
		t.Errorf("%d connections were made, want 1", got)
	}
	s.Do("PUBLISH", "c", "1")
	h.expectData("1")
}

// The time during which the resource moved is reported as a gap, as far as it is known. A resource that never ran has
// no gap.
func TestGapOverAMove(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	last := time.Now().Add(-time.Minute).Round(0)
	claimed := func(change string, complete time.Time) func(context.Context, *cluster.Claim) context.Context {
		return func(ctx context.Context, c *cluster.Claim) context.Context {
			c.Change, c.LastRun, c.Complete = change, last, complete
			return ctx
		}
	}
	spec := `{"url": "` + s.URL() + `", "channels": ["c"]}`
	moved := n.hold("moved", spec, claimed(cluster.ChangeHandOff, last))
	if from, to := moved.expectGap("the resource has moved here"); !from.Equal(last) || time.Since(to) > time.Minute {
		t.Errorf("the gap goes from %s to %s, want it from %s", from, to, last)
	}
	if from, _ := n.hold("crashed", spec, claimed(cluster.ChangeTakeover, time.Time{})).expectGap("is gone"); !from.IsZero() {
		t.Errorf("after a crash the gap starts at %s, want no start", from)
	}
	fresh := n.hold("fresh", spec, claimed(cluster.ChangeNew, time.Time{})).awaitConnected()
	s.Do("PUBLISH", "c", "1")
	fresh.expectData("1")
}

// Rejected credentials are retried with a backoff, on shared and unshared connections alike. The first retries come
// soon, because the credentials may have been rotated.
func TestWrongPassword(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, "--requirepass", "right")
	n := newNode(t, nil)
	var all []*testRun
	for i := range 20 {
		all = append(all, n.hold(fmt.Sprint(i), `{"url": "`+s.URL()+`", "password": "wrong", "channels": ["c"], `+fastReconnect+`}`))
	}
	for _, h := range all {
		c := h.awaitState(control.StateAuthFailed)
		if wait := time.Until(c.NextTry); c.Err == nil || !strings.Contains(c.Err.Error(), "WRONGPASS") || wait > 10*time.Second {
			t.Errorf("%s: %v, next try in %s", h.id, c.Err, wait)
		}
	}
	none := n.hold("none", `{"url": "`+s.URL()+`", "channels": ["c"], `+fastReconnect+`}`)
	none.awaitError(control.StateAuthFailed, "NOAUTH Authentication required.; set password")
	if got := n.count.Connects()[metrics.ConnectAuth]; got < 2 || got > 10 {
		t.Errorf("%d attempts to log in, want 2", got)
	}
}

// Nothing reaches the sink once the context's Err is set, even if Done is not closed yet. That happens when a paused
// process resumes after its trust has ended.
func TestFence(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	over := make(chan struct{})
	h := n.hold("x", `{"url": "`+s.URL()+`", "channels": ["c"]}`, func(ctx context.Context, c *cluster.Claim) context.Context {
		c.Held = lateContext{c.Held, over}
		return lateContext{ctx, over}
	}).awaitConnected()
	s.Do("PUBLISH", "c", "1")
	h.expectData("1")
	close(over)
	other := n.hold("other", `{"url": "`+s.URL()+`", "channels": ["c"]}`).awaitConnected()
	s.Do("PUBLISH", "c", "2")
	other.expectData("2")
	h.stop()
	if left := len(n.linesOf("drm/redis/x")); left != 0 {
		t.Errorf("%d events after the end", left)
	}
}

// lateContext is a context whose Err can be set before Done is closed.
type lateContext struct {
	context.Context
	over chan struct{}
}

func (c lateContext) Err() error {
	select {
	case <-c.over:
		return cluster.ErrTrustEnded
	default:
		return c.Context.Err()
	}
}

// A run that stops cleanly flushes its lingering batch and reports up to when it is complete. If the sink hangs, that
// is before the first undelivered message. If it is disconnected, that is the loss of the connection. If it never
// connected, it is the zero time.
func TestStopReportsMissingMessages(t *testing.T) {
	s := redistest.Start(t)
	n := newNode(t, nil)
	spec := `{"url": "` + s.URL() + `", "channels": ["c"], "reconnect": {"initial": "1m", "max": "1m"}, "sink": {"type": "stdout", "batch": {"linger": "1m"}}}`
	begun := time.Now()
	lingers := n.hold("lingers", spec).awaitConnected()
	cut := n.hold("cut", spec).awaitConnected()
	v := blockStdout(n)
	hangs := n.hold("hangs", `{"url": "`+s.URL()+`", "channels": ["c"]}`).awaitConnected()
	s.Do("PUBLISH", "c", "1")
	receive(t, v.gates, "nothing is written")
	received := time.Now()
	if until := lingers.stopAndGetComplete(); until.Before(received) {
		t.Errorf("complete until %s, though nothing was missed by %s", until, received)
	}
	lingers.expectData("1")
	t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
	if until := hangs.stopAndGetComplete(); until.Before(begun) || until.After(received) {
		t.Errorf("complete until %s, though the messages between %s and %s are lost", until, begun, received)
	}
	v.release()
	s.Kill()
	cut.awaitState(control.StateBackingOff)
	down := time.Now()
	if until := cut.stopAndGetComplete(); until.Before(begun) || until.After(down) {
		t.Errorf("complete until %s; the connection was lost between %s and %s", until, begun, down)
	}
	never := n.hold("never", spec)
	never.awaitState(control.StateBackingOff)
	if until := never.stopAndGetComplete(); !until.IsZero() {
		t.Errorf("complete until %s, though there never was a connection", until)
	}
}
