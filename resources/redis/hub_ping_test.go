//go:build e2e

package redis

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const fastPings = `"ping": {"interval": "100ms", "timeout": "5m"}, ` + fastReconnect

// failSaves removes the server's directory, and waits until the server answers PING with MISCONF.
func failSaves(t *testing.T, s *redistest.Server) {
	t.Helper()
	s.Do("CONFIG", "SET", "save", "3600 1")
	dir, err := redis.Strings(s.Do("CONFIG", "GET", "dir"), nil)
	if err == nil {
		err = os.RemoveAll(dir[1])
	}
	if err != nil {
		t.Fatal(err)
	}
	s.WaitFor("fail to save", func() bool {
		_, _ = s.Process.Do("BGSAVE") // refused while another one runs
		_, err := s.Process.Do("PING")
		return strings.HasPrefix(fmt.Sprint(err), "MISCONF")
	})
}

// awaitErrorReplies waits until the server has sent n more error replies.
func awaitErrorReplies(s *redistest.Server, n int) {
	count := func() (sent int) {
		_, after, _ := strings.Cut(fmt.Sprintf("%s", s.Do("INFO", "stats")), "total_error_replies:")
		_, _ = fmt.Sscan(after, &sent)
		return sent
	}
	before := count()
	s.WaitFor("refuse pings", func() bool { return count() >= before+n })
}

// Subscriptions go on without a gap while the server refuses PING, and new ones can be made.
func TestRefusedPingsProveTheConnection(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		args   []string
		refuse func(*testing.T, *redistest.Server)
	}{
		"cannot save": {refuse: failSaves},
		"forbidden":   {refuse: func(_ *testing.T, s *redistest.Server) { s.Do("ACL", "SETUSER", "default", "-ping") }},
		"renamed":     {args: []string{"--rename-command", "PING", "OTHER"}, refuse: func(*testing.T, *redistest.Server) {}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, n := redistest.Start(t, c.args...), newNode(t, nil)
			hold := func(id, fields string) *testRun {
				return n.hold(id, `{"url": "`+s.URL()+`", `+fastPings+`, `+fields+`}`).awaitConnected()
			}
			runs := []*testRun{hold("before", `"channels": ["c"]`)}
			c.refuse(t, s)
			runs = append(runs, hold("pattern", `"mode": "pattern", "patterns": ["c*"]`), hold("own", `"channels": ["c"], "share_connection": false`))
			sharded := hold("sharded", `"mode": "sharded", "channels": ["c"]`)
			awaitErrorReplies(s, 6)
			s.Do("PUBLISH", "c", "news")
			s.Do("SPUBLISH", "c", "news")
			for _, h := range append(runs, sharded) {
				h.expectData("news")
			}
		})
	}
}

// A server that runs a long script answers BUSY, and then delivers what the script has published.
func TestSubscriptionOutlastsAScript(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, "--lua-time-limit", "10")
	h := newNode(t, nil).hold("x", `{"url": "`+s.URL()+`", `+fastPings+`, "channels": ["c"]}`).awaitConnected()
	s.Do("EVAL", `repeat until string.find(redis.call('INFO', 'errorstats'), 'BUSY'); redis.call('PUBLISH', 'c', 'news')`, 0)
	h.expectData("news")
}

// A cluster's subscription, a stream and a sink to a channel need no write, so they start on servers that can't save. A
// list keeps its elements until the server accepts writes again.
func TestStartOnServersThatCannotSave(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	first, second := redistest.StartCluster(t)
	w.add("1-0", "a")
	w.Do("RPUSH", "l", "b")
	for _, s := range []*redistest.Server{w.Server, first, second} {
		failSaves(t, s)
	}
	w.runStream(`, "start": "0"`).expectEntry("1-0", "a")

	copies := w.node.hold("copies", `{"url": "`+w.URL()+`", `+fastPings+`, "channels": ["copies"]}`).awaitConnected()
	w.node.hold("shards", `{"url": "`+first.URL()+`", `+fastPings+`, "mode": "sharded", "channels": ["a", "b"],
		"sink": {"type": "redis", "url": "`+w.URL()+`", "channel": "copies"}}`).awaitConnected()
	for _, channel := range []string{"a", "b"} { // each member has one of them
		for _, s := range []*redistest.Server{first, second} {
			_, _ = s.Process.Do("SPUBLISH", channel, "news of "+channel)
		}
		if e := copies.nextEvent(); !strings.Contains(fmt.Sprint(e["data"]), "news of "+channel) {
			t.Errorf("got %v, want a copy of the message on %s", e, channel)
		}
	}

	list := runList(w.node, w.Server, `"key": "l"`, "")
	list.awaitError(control.StateBackingOff, "MISCONF")
	w.Do("CONFIG", "SET", "save", "")
	list.expectData("b")
}

// A replica without its master stays subscribed. The resource says what is wrong, and a gap precedes the next message.
func TestReplicaWithoutItsMaster(t *testing.T) {
	t.Parallel()
	master, replica := redistest.Start(t), redistest.Start(t, "--replica-serve-stale-data", "no")
	replica.Follow(master)
	h := newNode(t, nil).hold("x", `{"url": "`+replica.URL()+`", `+fastPings+`, "channels": ["c"]}`).awaitConnected()
	master.Kill()
	lostAt := time.Now()
	h.awaitError(control.StateConnected, "the server is a replica that has lost its master")
	replica.Do("PUBLISH", "c", "local")
	if from, to := h.expectGap("MASTERDOWN"); from.IsZero() || to.Before(lostAt) {
		t.Errorf("the gap is from %s to %s, want it to end after %s", from, to, lostAt)
	}
	h.expectData("local")

	for h.awaitState(control.StateConnected).Err == nil { // the next ping is refused too
	}
	replica.Do("REPLICAOF", "NO", "ONE")
	h.expectGap("MASTERDOWN")
	if c := h.awaitState(control.StateConnected); c.Err != nil {
		t.Errorf("the error is still %v, want none once the server answers PING", c.Err)
	}
}

// A server that loads its data passes messages on.
func TestSubscriptionDuringLoading(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, "--key-load-delay", "10000", "--loading-process-events-interval-bytes", "1024", "--rdbcompression", "no")
	s.Do("EVAL", `for i = 1, 30000 do redis.call('SET', i, string.rep('x', 200)) end`, 0) // loads for five minutes
	s.Do("SAVE")
	s.Kill()
	if err := s.Launch(); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, "the server loads", func() bool {
		_, err := s.Process.Do("PING")
		return strings.HasPrefix(fmt.Sprint(err), "LOADING")
	})
	h := newNode(t, nil).hold("x", `{"url": "`+s.URL()+`", `+fastPings+`, "channels": ["c"]}`).awaitConnected()
	h.awaitError(control.StateConnected, "the server is still loading its data")
	s.Do("PUBLISH", "c", "news")
	h.expectGap("LOADING")
	h.expectData("news")
}

// A server that turns a connection away gives its reason in place of the first reply.
func TestServerWithTooManyClients(t *testing.T) {
	t.Parallel()
	s, n := redistest.Start(t), newNode(t, nil)
	n.hold("first", `{"url": "`+s.URL()+`", "channels": ["c"]}`).awaitConnected()
	s.Do("CONFIG", "SET", "maxclients", 1)
	h := n.hold("second", `{"url": "`+s.URL()+`", "channels": ["c"], "share_connection": false}`)
	h.awaitError(control.StateBackingOff, "connect to "+s.Addr+": the server replied ERR max number of clients reached")
}
