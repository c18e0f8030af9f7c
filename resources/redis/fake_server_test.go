package redis

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
)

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
		"loading":     {"-LOADING Redis is loading the dataset in memory\r\n", "", control.StateBackingOff, "LOADING Redis is loading the dataset in memory; the server is still loading its data"},
		"master down": {"-MASTERDOWN Link with MASTER is down\r\n", "", control.StateBackingOff, "the server is a replica that has lost its master"},
		"read only":   {"-READONLY You can't write against a read only replica.\r\n", "", control.StateBackingOff, "use sentinel"},
		"too many":    {"-ERR max number of clients reached\r\n", "", control.StateBackingOff, "max number of clients"},
		"no auth":     {"-NOAUTH Authentication required.\r\n", "", control.StateAuthFailed, "set password"},
		"http":        {"HTTP/1.1 400 Bad Request\r\n\r\n", "", control.StateBackingOff, `it sent "HTTP/1.1 400 Bad Request`},
		"dumb":        {"", "", control.StateSilent, "i/o timeout"},
		"garbage":     {pong, "\x00\xff\r\n", control.StateBackingOff, "does not speak redis"},
		"huge array":  {pong, "*99999999999\r\n", control.StateBackingOff, "elements"},
		"deep array":  {pong, strings.Repeat("*1\r\n", 100), control.StateBackingOff, "too deeply nested arrays"},
		"long line":   {pong, "+" + strings.Repeat("x", 1<<20), control.StateBackingOff, "line of more than"},
		"half":        {pong, "*3\r\n$9\r\nsubscr…", control.StateBackingOff, "EOF"},
		"half gigabyte announced": {
			pong, confirmed + "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$536870912\r\n…", control.StateBackingOff, "EOF",
		},
		"unasked":      {pong, confirmed + confirmed, control.StateBackingOff, "unexpected reply"},
		"misplaced":    {pong, strings.Replace(confirmed, "\nc\r", "\nd\r", 1), control.StateBackingOff, "unexpected reply"},
		"error later":  {pong, confirmed + "-ERR no\r\n", control.StateBackingOff, "ERR no"},
		"empty array":  {pong, "*0\r\n", control.StateBackingOff, "unexpected reply"},
		"cluster down": {pong, "-CLUSTERDOWN Hash slot not served\r\n", control.StateBackingOff, "Hash slot not served"},
		"moved nowhere": {
			pong, "-MOVED 1 nowhere\r\n", control.StateBackingOff, "MOVED 1 nowhere",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startFakeServer(t, map[string]string{"PING": c.ping, "SUBSCRIBE": c.subscribe})
			n, timeout := newNode(t, nil), "5m"
			if c.state == control.StateSilent {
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
	h.awaitError(control.StateBackingOff, "MOVED 7")
	if got := n.count.Connects()[metrics.ConnectOK]; got > maxRedirects+1 {
		t.Errorf("%d connections were made", got)
	}
}
