//go:build e2e

package sink

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// expectEntries expects a stream to have the messages with the given IDs, in order.
func expectEntries(t *testing.T, server *redistest.Server, stream, want string) {
	t.Helper()
	ids := regexp.MustCompile(`\b7-\d+`).FindAllString(fmt.Sprintf("%s", server.Do("XRANGE", stream, "-", "+")), -1)
	if got := strings.Join(ids, " "); got != want {
		t.Errorf("stream %s has %q, want %q", stream, got, want)
	}
}

// A key of the wrong type or without permission holds back only its own messages.
func TestRedisStreamsFromMessages(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	server.Do("SET", "t.c", "x")
	server.Do("ACL", "SETUSER", "default", "resetkeys", "~t.[b-z]")
	s := openRedis(t, newLocalSet(Options{}), server.Addr, `"stream": "t.${data}", "format": "raw"`, ignore)
	expectUnsent(t, s, makeMessages("d", "c", "a", "b", "d", "c"), "t.a: ", 2, 3, 6)
	expectEntries(t, server, "t.b", "7-4")
	expectEntries(t, server, "t.d", "7-1 7-5")
}

// One attempt reaches the streams on all members, over lasting connections, also while only a part of a slot has moved.
func TestRedisClusterStreamsFromMessages(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t)
	s := openRedis(t, newLocalSet(Options{}), first.Addr, `"stream": "{{data[0]}}{data[1]}", "format": "raw"`, ignore)
	send := func() {
		if err := s.attempt(t.Context(), makeMessages(`["a",1]`, `["b",1]`, `["a",2]`, `["c",1]`, `["a",1]`)); err != nil {
			t.Fatal(err)
		}
	}
	send()
	send()
	done := redistest.MoveSlot(first.Do("CLUSTER", "KEYSLOT", "a"), second, first)
	second.MoveKey("{a}1", first)
	send()
	for _, data := range []string{`["a",3]`, `["a",2]`} { // a new key is redirected with ASK, and the next must not follow it
		if err := s.attempt(t.Context(), makeMessages(data)); err != nil {
			t.Fatal(err)
		}
	}
	expectEntries(t, second, "{a}2", "7-3 7-3 7-3 7-1")
	second.MoveKey("{a}2", first)
	done()
	expectEntries(t, first, "{a}1", "7-1 7-5 7-1 7-5 7-1 7-5")
	expectEntries(t, first, "{b}1", "7-2 7-2 7-2")
	expectEntries(t, first, "{c}1", "7-4 7-4 7-4")
	if n := len(s.target.(*redisTarget).visited); n != 3 {
		t.Errorf("the sink keeps %d connections, want one for the URL and one for each member", n)
	}
}
