//go:build e2e

package redis

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/test/long"
	"github.com/drm-cluster/drm/test/redistest"
)

// The resource connects to a server that was down at the start, and reconnects after it is killed and restarted. The
// outage is reported as a gap with its time range. There is no gap before the first connection.
func TestServerDownAndKilled(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Kill()
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "`+s.URL()+`", "channels": ["c"], `+fastReconnect+`}`)
	h.awaitError(resources.StateBackingOff, "refused")
	s.Restart()
	h.awaitConnected()
	s.Do("PUBLISH", "c", "1")
	h.expectData("1")
	before := time.Now()
	s.Kill()
	h.awaitError(resources.StateBackingOff, "connection lost")
	down := time.Now()
	s.Restart()
	h.awaitConnected()
	from, to := h.expectGap("connection lost")
	if from.After(down) || from.Before(before.Add(-5*time.Second)) || to.Before(down) {
		t.Errorf("the gap goes from %s to %s; the server was killed at %s", from, to, before)
	}
	s.Do("PUBLISH", "c", "2")
	h.expectData("2")
	n.count.mu.Lock()
	defer n.count.mu.Unlock()
	if n.count.gaps != 1 || (n.count.gapTime-to.Sub(from)).Abs() > time.Second { // measured by two different clocks
		t.Errorf("%d gaps of %s counted, want one of %s", n.count.gaps, n.count.gapTime, to.Sub(from))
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
			h.awaitState(resources.StateBackingOff)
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
	h.awaitState(resources.StateSilent)
	s.Cont()
	h.awaitConnected()
	h.expectGap("i/o timeout")
	s.Do("CLIENT", "PAUSE", "3000", "ALL") // clients stay connected but get no replies
	h.awaitState(resources.StateSilent)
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
	if got := n.count.of(n.count.connects, resources.ConnectOK); got != 1 {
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
		c := h.awaitState(resources.StateAuthFailed)
		if wait := time.Until(c.NextTry); c.Err == nil || !strings.Contains(c.Err.Error(), "WRONGPASS") || wait > 10*time.Second {
			t.Errorf("%s: %v, next try in %s", h.id, c.Err, wait)
		}
	}
	none := n.hold("none", `{"url": "`+s.URL()+`", "channels": ["c"], `+fastReconnect+`}`)
	none.awaitError(resources.StateAuthFailed, "NOAUTH Authentication required.; set password")
	if got := n.count.of(n.count.connects, resources.ConnectAuth); got < 2 || got > 10 {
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

// stopAndGetComplete stops the run and returns the time up to which it had delivered every message.
func (h *testRun) stopAndGetComplete() time.Time {
	h.t.Helper()
	h.stop()
	var last cluster.Condition
	for len(h.conditions) > 0 {
		last = <-h.conditions
	}
	if last.Complete == nil {
		h.t.Fatalf("%s: the run has not reported its complete time", h.id)
	}
	return *last.Complete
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
	cut.awaitState(resources.StateBackingOff)
	down := time.Now()
	if until := cut.stopAndGetComplete(); until.Before(begun) || until.After(down) {
		t.Errorf("complete until %s; the connection was lost between %s and %s", until, begun, down)
	}
	never := n.hold("never", spec)
	never.awaitState(resources.StateBackingOff)
	if until := never.stopAndGetComplete(); !until.IsZero() {
		t.Errorf("complete until %s, though there never was a connection", until)
	}
}

// Messages that are in flight from the server when a run ends are still delivered.
func TestStopDeliversInFlightMessages(t *testing.T) {
	t.Parallel()
	addr := startFakeServer(t, map[string]string{
		"PING": pong, "SUBSCRIBE": confirmed, "PING 2": "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$4\r\nlast\r\n" + pong,
	})
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "redis://`+addr+`", "channels": ["c"]}`).awaitConnected()
	ended := time.Now()
	if until := h.stopAndGetComplete(); until.Before(ended) {
		t.Errorf("complete until %s, and ended after %s", until, ended)
	}
	h.expectData("last")
}

const (
	confirmed = "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"
	pong      = "+PONG\r\n"
)

// startFakeServer starts a server with canned replies and returns its address. A reply is looked up by the command's
// first two words, by its name and call count ("PING 2"), or by its name alone. Other commands get no reply.
func startFakeServer(t *testing.T, answers map[string]string) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { serveFake(conn, answers) })
		}
	})
	t.Cleanup(func() {
		listener.Close()
		running.Wait() // the resource has stopped by then and closed its connections
	})
	return listener.Addr().String()
}

// serveFake replies to commands until the connection ends.
func serveFake(conn net.Conn, answers map[string]string) {
	defer conn.Close()
	in := bufio.NewReader(conn)
	seen := map[string]int{}
	for {
		var words, length int
		if _, err := fmt.Fscanf(in, "*%d\r\n", &words); err != nil {
			return
		}
		var name, both string
		for i := range words {
			if _, err := fmt.Fscanf(in, "$%d\r\n", &length); err != nil {
				return
			}
			word := make([]byte, length+2)
			if _, err := io.ReadFull(in, word); err != nil {
				return
			}
			switch i {
			case 0:
				name = string(word[:length])
			case 1:
				both = name + " " + string(word[:length])
			}
		}
		seen[name]++
		text := cmp.Or(answers[both], answers[fmt.Sprint(name, " ", seen[name])], answers[name])
		if _, err := io.WriteString(conn, text); err != nil || strings.HasSuffix(text, "…") {
			return // close the connection in the middle of a reply
		}
	}
}

// Whatever a server replies, the resource reports the error and retries after a backoff. It never panics.
func TestServerMisbehaves(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ ping, subscribe, state, text string }{
		"loading":     {"-LOADING Redis is loading the dataset in memory\r\n", "", resources.StateBackingOff, "LOADING Redis is loading the dataset in memory; the server is still loading its data"},
		"master down": {"-MASTERDOWN Link with MASTER is down\r\n", "", resources.StateBackingOff, "the server is a replica that has lost its master"},
		"read only":   {"-READONLY You can't write against a read only replica.\r\n", "", resources.StateBackingOff, "use sentinel"},
		"too many":    {"-ERR max number of clients reached\r\n", "", resources.StateBackingOff, "max number of clients"},
		"no auth":     {"-NOAUTH Authentication required.\r\n", "", resources.StateAuthFailed, "set password"},
		"http":        {"HTTP/1.1 400 Bad Request\r\n\r\n", "", resources.StateBackingOff, `it sent "HTTP/1.1 400 Bad Request`},
		"dumb":        {"", "", resources.StateSilent, "i/o timeout"},
		"garbage":     {pong, "\x00\xff\r\n", resources.StateBackingOff, "does not speak redis"},
		"huge array":  {pong, "*99999999999\r\n", resources.StateBackingOff, "elements"},
		"deep array":  {pong, strings.Repeat("*1\r\n", 100), resources.StateBackingOff, "too deeply nested arrays"},
		"long line":   {pong, "+" + strings.Repeat("x", 1<<20), resources.StateBackingOff, "line of more than"},
		"half":        {pong, "*3\r\n$9\r\nsubscr…", resources.StateBackingOff, "EOF"},
		"half gigabyte announced": {
			pong, confirmed + "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$536870912\r\n…", resources.StateBackingOff, "EOF",
		},
		"unasked":      {pong, confirmed + confirmed, resources.StateBackingOff, "unexpected reply"},
		"misplaced":    {pong, strings.Replace(confirmed, "\nc\r", "\nd\r", 1), resources.StateBackingOff, "unexpected reply"},
		"error later":  {pong, confirmed + "-ERR no\r\n", resources.StateBackingOff, "ERR no"},
		"empty array":  {pong, "*0\r\n", resources.StateBackingOff, "unexpected reply"},
		"cluster down": {pong, "-CLUSTERDOWN Hash slot not served\r\n", resources.StateBackingOff, "Hash slot not served"},
		"moved nowhere": {
			pong, "-MOVED 1 nowhere\r\n", resources.StateBackingOff, "MOVED 1 nowhere",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startFakeServer(t, map[string]string{"PING": c.ping, "SUBSCRIBE": c.subscribe})
			n, timeout := newNode(t, nil), "5m"
			if c.state == resources.StateSilent {
				timeout = "200ms"
			}
			h := n.hold("x", `{"url": "redis://`+addr+`", "channels": ["c"], "ping": {"interval": "200ms", "timeout": "`+timeout+`"},
					"reconnect": {"initial": "1m", "max": "1m"}}`)
			h.awaitError(c.state, c.text)
		})
	}
}

// Servers that redirect to each other in a loop cause a backoff.
func TestRedirectLoopBacksOff(t *testing.T) {
	t.Parallel()
	var addr string
	answers := map[string]string{"PING": pong}
	addr = startFakeServer(t, answers)
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	answers["SSUBSCRIBE"] = "-MOVED 7 :" + port + "\r\n"
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "redis://`+addr+`", "mode": "sharded", "channels": ["c"], "reconnect": {"initial": "1m", "max": "1m"}}`)
	h.awaitError(resources.StateBackingOff, "MOVED 7")
	if got := n.count.of(n.count.connects, resources.ConnectOK); got > maxRedirects+1 {
		t.Errorf("%d connections were made", got)
	}
}
