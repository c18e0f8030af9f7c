//go:build e2e

package redis

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/metrics"
)

// fastReconnect is a spec field that makes retries quick.
const fastReconnect = `"reconnect": {"initial": "100ms", "max": "200ms"}`

// countSubscribers returns the number of the server's connections that have a subscription.
func countSubscribers(s *redistest.Server) int {
	list, err := redis.String(s.Do("CLIENT", "LIST", "TYPE", "PUBSUB"), nil)
	if err != nil {
		panic(err)
	}
	return strings.Count(list, "\n")
}

// Published JSON, text and binary data become events, on channels with one-byte names and names of arbitrary bytes. A
// message that matches two patterns arrives twice.
func TestMessagesBecomeEvents(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	plain := n.hold("plain", `{"url": "`+s.URL()+`", "channels": ["a", "`+strings.Repeat("long", 500)+`", "line\nfeed \"ü\""]}`).awaitConnected()
	pattern := n.hold("pattern", `{"url": "`+s.URL()+`", "mode": "pattern", "patterns": ["news.*", "news.?", "h[ae]llo"]}`).awaitConnected()
	sharded := n.hold("sharded", `{"url": "`+s.URL()+`", "mode": "sharded", "channels": ["a", "b"]}`).awaitConnected()
	if got := countSubscribers(s); got != 1 {
		t.Errorf("%d connections subscribe, want 1", got)
	}
	s.Do("PUBLISH", "a", `{"n": 12.50}`)
	s.Do("PUBLISH", strings.Repeat("long", 500), "text")
	s.Do("PUBLISH", "line\nfeed \"ü\"", "\xff\x00")
	s.Do("PUBLISH", "a", "")
	for i, want := range []struct{ subject, member, value, content string }{
		{"a", "data", "map[n:12.5]", "application/json"},
		{strings.Repeat("long", 500), "data", "text", "text/plain; charset=utf-8"},
		{"line\nfeed \"ü\"", "data_base64", "/wA=", "application/octet-stream"},
		{"a", "data", "", "text/plain; charset=utf-8"},
	} {
		e := plain.nextEvent()
		id := fmt.Sprintf("77-%d", i+1)
		if e["subject"] != want.subject || fmt.Sprint(e[want.member]) != want.value || e["datacontenttype"] != want.content ||
			e["id"] != id || e["type"] != "drm.redis.message" || e["drmepoch"] != "77" || e["drmnode"] != "n1" {
			t.Errorf("event %d is %.200v, want %+v", i, e, want)
		}
	}
	s.Do("PUBLISH", "news.x", "twice")
	s.Do("PUBLISH", "hallo", "once")
	for _, want := range []string{"twice", "twice", "once"} {
		pattern.expectData(want)
	}
	s.Do("SPUBLISH", "b", "shard")
	sharded.expectData("shard")
}

// Expressions see the received message. A message on which they fail is counted, shown, and replaced by a gap.
func TestExpressions(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "`+s.URL()+`", "mode": "pattern", "patterns": ["p.*"],
		"filter": "data.price > 10 and channel != 'p.no'", "transform": "{'p': data.price * 2, 'of': pattern}"}`).awaitConnected()
	for _, m := range [][2]string{{"p.a", `{"price": 1}`}, {"p.no", `{"price": 100}`}, {"p.a", `nonsense`}, {"p.a", `{"price": 11}`}} {
		s.Do("PUBLISH", m[0], m[1])
	}
	h.expectGap("evaluate filter")
	h.expectData("map[of:p.* p:22]")
	h.awaitError(control.StateConnected, "lost a message: evaluate filter")
	if got := n.count.Dropped()[metrics.DropExpression]; got != 1 {
		t.Errorf("%d dropped by an expression, want 1", got)
	}
	text := n.hold("text", `{"url": "`+s.URL()+`", "channels": ["c"], "transform": "upper(data)"}`).awaitConnected()
	s.Do("PUBLISH", "c", "loud")
	text.expectData("LOUD")
}

// Two resources share a channel on one connection. When one stops, the other keeps receiving, and the first can
// subscribe again. A third resource on another database has its own connection.
func TestSharedChannel(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	spec := `{"url": "` + s.URL() + `", "channels": ["c"]}`
	a, b := n.hold("a", spec).awaitConnected(), n.hold("b", spec).awaitConnected()
	other := n.hold("other", `{"url": "`+s.URL()+`/1", "channels": ["c"]}`).awaitConnected()
	s.Do("PUBLISH", "c", "1")
	for _, h := range []*testRun{a, b, other} {
		h.expectData("1")
	}
	if got := countSubscribers(s); got != 2 {
		t.Errorf("%d connections subscribe, want 2", got)
	}
	a.stop()
	s.Do("PUBLISH", "c", "2")
	b.expectData("2")
	a = n.hold("a", spec).awaitConnected()
	b.stop()
	other.stop()
	s.Do("PUBLISH", "c", "3")
	a.expectData("3")
	a.stop()
	s.WaitFor("unsubscribe", func() bool { return countSubscribers(s) == 0 })
}

// Subscriptions start and stop in quick succession on a connection that others keep open. The last one receives
// messages.
func TestSubscriptionChurn(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	n.hold("stays", `{"url": "`+s.URL()+`", "channels": ["other"]}`).awaitConnected()
	for i := range 30 {
		h := n.hold("x", `{"url": "`+s.URL()+`", "channels": ["c"]}`)
		if i%3 == 0 {
			h.stop() // without waiting for the confirmation
			continue
		}
		h.awaitConnected()
		s.Do("PUBLISH", "c", fmt.Sprint(i))
		h.expectData(fmt.Sprint(i))
		h.stop()
	}
}

// An oversized message is dropped without closing the shared connection. A resource with a higher limit receives it,
// also after a reconnect.
func TestTooBig(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	small := n.hold("small", `{"url": "`+s.URL()+`", "channels": ["c"], "max_payload": "1KiB", "emit_gaps": false, `+fastReconnect+`}`).awaitConnected()
	big := n.hold("big", `{"url": "`+s.URL()+`", "channels": ["c"], "max_payload": "3MiB", "emit_gaps": false, `+fastReconnect+`}`).awaitConnected()
	s.Do("PUBLISH", "c", strings.Repeat("x", 5<<20))
	s.Do("PUBLISH", "c", strings.Repeat("y", 2<<20))
	s.Do("PUBLISH", "c", "z")
	small.expectData("z")
	big.expectData(strings.Repeat("y", 2<<20))
	big.expectData("z")
	if got := n.count.Dropped()[metrics.DropTooBig]; got != 3 {
		t.Errorf("%d dropped as too big, want 3", got)
	}
	if got := n.count.Connects()[metrics.ConnectOK]; got != 1 {
		t.Errorf("%d connections were made, want 1", got)
	}
	s.Do("CLIENT", "KILL", "TYPE", "pubsub")
	big.awaitState(control.StateBackingOff)
	big.awaitConnected()
	s.Do("PUBLISH", "c", strings.Repeat("y", 2<<20))
	big.expectData(strings.Repeat("y", 2<<20))
}

// A forbidden channel is reported by its resource only. Others on the connection continue, and so does the resource
// once it has permission.
func TestOneChannelIsForbidden(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Do("ACL", "SETUSER", "me", "on", ">hush", "~*", "resetchannels", "&open", "+@all")
	n := newNode(t, nil)
	spec := `{"url": "redis://me@` + s.Addr + `", "password": "hush", "reconnect": {"on_auth_failure": "1s"}, "channels": ["%s"]}`
	open := n.hold("open", fmt.Sprintf(spec, "open")).awaitConnected()
	closed := n.hold("closed", fmt.Sprintf(spec, "closed"))
	closed.awaitError(control.StateAuthFailed, "NOPERM this user has no permissions to access one of the channels")
	s.Do("PUBLISH", "open", "1")
	open.expectData("1")
	s.Do("ACL", "SETUSER", "me", "&closed") // does not close any connection
	closed.awaitConnected()
	s.Do("PUBLISH", "closed", "2")
	closed.expectData("2")
	if got := n.count.Connects()[metrics.ConnectOK]; got != 1 {
		t.Errorf("%d connections were made, want 1", got)
	}
}

// Five thousand resources on one server share one connection, before and after a reconnect. Each receives only its own
// messages.
func TestManyShareOneConnection(t *testing.T) {
	t.Parallel()
	const many = 5000
	s := redistest.Start(t)
	n := newNode(t, nil)
	ctx, stop := context.WithCancel(limit.WithBrake(t.Context(), &limit.Brake{})) // the starts take turns, as on a node
	connected := make(chan struct{}, 10*many)
	var running sync.WaitGroup
	for i := range many {
		claim := cluster.Claim{
			Key: cluster.Key{Kind: Kind, ID: fmt.Sprint(i)}, Epoch: 77, Held: ctx, Change: cluster.ChangeNew,
			Spec: json.RawMessage(fmt.Sprintf(`{"url": "%s", "channels": ["c%d", "all"], "emit_gaps": false, %s}`, s.URL(), i, fastReconnect)),
			Report: func(c cluster.Condition) {
				if c.State == control.StateConnected {
					connected <- struct{}{}
				}
			},
		}
		running.Go(func() { _ = n.runner.Run(ctx, claim) })
	}
	defer running.Wait()
	defer stop()
	for round := range 2 {
		for range many {
			receive(t, connected, "not all are connected")
		}
		if got := countSubscribers(s); got != 1 {
			t.Errorf("%d connections subscribe, want 1", got)
		}
		s.Do("PUBLISH", "all", fmt.Sprint(round))
		for i := range many {
			e := receive(t, n.linesOf(fmt.Sprint("drm/redis/", i)), "not all get it")
			if fmt.Sprint(e["data"]) != fmt.Sprint(round) {
				t.Fatalf("resource %d got %v", i, e)
			}
		}
		s.Do("PUBLISH", "c321", "mine")
		if e := receive(t, n.linesOf("drm/redis/321"), "nothing"); e["data"] != "mine" {
			t.Errorf("got %v", e)
		}
		if round == 0 {
			s.Do("CLIENT", "KILL", "TYPE", "pubsub")
		}
	}
	if got := n.count.Connects()[metrics.ConnectOK]; got != 2 {
		t.Errorf("%d connections were made, want 2", got)
	}
}

// publishUntilReceived publishes until a subscriber receives the message.
func publishUntilReceived(s *redistest.Server, command, channel, data string) {
	s.WaitFor("have a subscriber of "+channel, func() bool {
		n, err := redis.Int64(s.Do(command, channel, data), nil)
		return err == nil && n > 0
	})
}

// A forbidden channel does not affect the resource's other channels. After a reconnect they report the gap and receive
// again, and the state shows the refusal again.
func TestGapBesideForbidden(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Do("ACL", "SETUSER", "me", "on", ">hush", "~*", "resetchannels", "&open", "+@all")
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "redis://me@`+s.Addr+`", "password": "hush", "channels": ["open", "closed"], `+fastReconnect+`}`)
	if c := h.awaitState(control.StateAuthFailed); c.Attempts != 0 || !c.NextTry.IsZero() {
		t.Errorf("got %+v, want no Attempts and no NextTry, which would move the feed and delay its next holder", c)
	}
	publishUntilReceived(s, "PUBLISH", "open", "1")
	h.expectData("1")
	s.Do("CLIENT", "KILL", "TYPE", "pubsub")
	h.awaitState(control.StateBackingOff)
	h.awaitState(control.StateAuthFailed)
	publishUntilReceived(s, "PUBLISH", "open", "2")
	h.expectGap("connection lost")
	h.expectData("2")
}

// A forbidden channel does not prevent the resource from following another channel whose slot moves.
func TestMovedBesideForbidden(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t)
	for _, s := range []*redistest.Server{first, second} {
		s.Do("ACL", "SETUSER", "me", "on", ">hush", "~*", "resetchannels", "&{good*", "+@all")
	}
	name, slot := nameOnSecondNode(t, first, "good")
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "redis://me@`+second.Addr+`", "password": "hush", "mode": "sharded", "channels": ["`+name+`", "bad"], `+fastReconnect+`}`)
	h.awaitState(control.StateAuthFailed)
	publishUntilReceived(second, "SPUBLISH", name, "1")
	redistest.MoveSlot(slot, second, first)()
	publishUntilReceived(first, "SPUBLISH", name, "2")
	h.expectData("1")
	h.expectGap("moved to another cluster node")
	h.expectData("2")
}
