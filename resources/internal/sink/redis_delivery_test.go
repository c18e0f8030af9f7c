//go:build e2e

package sink

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// readField returns the given field of each entry of a stream.
func readField(t *testing.T, s *redistest.Server, stream, field string) (values []string) {
	t.Helper()
	for _, entry := range s.Do("XRANGE", stream, "-", "+").([]any) {
		fields, err := redis.StringMap(entry.([]any)[1], nil)
		if err != nil {
			t.Fatal(err)
		}
		values = append(values, fields[field])
	}
	return values
}

func listData(messages []Message) (data []string) {
	for _, m := range messages {
		data = append(data, string(m.Data))
	}
	return data
}

// Without transactions, a stream and a channel receive each message once and in order, and no attempt fails.
func TestRedisWithoutTransactions(t *testing.T) {
	t.Parallel()
	const user = "--user default on nopass ~* &* +@all "
	for _, args := range []string{user + "-multi", user + "-exec", user + "-@transaction", "--rename-command MULTI x", "--rename-command EXEC x"} {
		t.Run(args, func(t *testing.T) {
			server, set, messages := redistest.Start(t, strings.Fields(args)...), newLocalSet(Options{}), sampleMessages(7)
			for _, to := range []string{"stream", "channel"} {
				ctx, cancel := context.WithCancelCause(t.Context())
				defer cancel(nil)
				s := openRedis(t, set, server.Addr, `"`+to+`": "a", "format": "raw", "batch": {"max": 3}`, func(err error) {
					if err != nil {
						cancel(err)
					}
				})
				if err := deliver(ctx, s, messages); err != nil {
					t.Fatalf("an attempt on the %s failed: %v", to, err)
				}
			}
			if got := readField(t, server, "a", "data"); !slices.Equal(got, listData(messages)) {
				t.Errorf("the stream has %v, want each message once", got)
			}
			if stats := fmt.Sprintf("%s", server.Do("INFO", "commandstats")); !strings.Contains(stats, "publish:calls=7,") {
				t.Errorf("want 7 calls of PUBLISH, got:\n%s", stats)
			}
		})
	}
}

// Without transactions, a batch that is refused halfway continues with the refused message.
func TestRedisResumesABatch(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, strings.Fields("--user default on nopass ~* +@all -multi")...)
	r := relayTo(t, server.Addr)
	refused := false
	r.onRequest = func(b []byte) {
		if strings.Contains(string(b), "\nm3\r") && !refused {
			refused = true
			server.Do("CONFIG", "SET", "maxmemory", "1")
		}
	}
	r.run(t)
	var refusal error
	s := openRedis(t, newLocalSet(Options{}), r.Addr().String(), `"stream": "a", "format": "raw"`, func(err error) {
		if err != nil {
			refusal = err
			server.Do("CONFIG", "SET", "maxmemory", "0")
		}
	})
	messages := sampleMessages(5)
	send(t, s, messages[:1])
	send(t, s, messages[1:])
	if !strings.Contains(fmt.Sprint(refusal), "OOM") {
		t.Errorf("the last failed attempt ended with %v, want a refusal with OOM", refusal)
	}
	if got := readField(t, server, "a", "data"); !slices.Equal(got, listData(messages)) {
		t.Errorf("the stream has %v, want each message once", got)
	}
}

// The new master has every message that the sink accepted from the start of a planned failover until after its end.
func TestRedisPlannedFailover(t *testing.T) {
	t.Parallel()
	g := redistest.StartSentinelGroup(t)
	fields := g.Fields() + `, "dial_timeout": "5m"` // also bounds the waits for a sentinel and for the promotion
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "redis", "stream": "a", "format": "raw", `+fields+`}`), ignore)
	defer s.Close()
	send(t, s, sampleMessages(1))
	g.BeginFailover()
	var sent []string
	sendNext := func() {
		m := sampleMessages(1)
		m[0].Data = fmt.Append(nil, "n", len(sent))
		send(t, s, m)
		sent = append(sent, string(m[0].Data))
	}
	g.New.WaitFor("become the master", func() bool {
		sendNext()
		return strings.HasPrefix(fmt.Sprintf("%s", g.New.Do("ROLE")), "[master")
	})
	sendNext()
	got := slices.DeleteFunc(readField(t, g.New, "a", "data"), func(data string) bool { return data == "m0" })
	if !slices.Equal(slices.Compact(got), sent) {
		t.Errorf("the new master has %v, want %v", got, sent)
	}
}

// Only the entry of a gap has the field gap.
func TestRedisMarksGaps(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	messages := sampleMessages(2)
	messages[1].Type = "drm.websocket.gap"
	send(t, openRedis(t, newLocalSet(Options{}), server.Addr, `"stream": "a"`, ignore), messages)
	if got := readField(t, server, "a", "gap"); !slices.Equal(got, []string{"", "true"}) {
		t.Errorf("the field gap is %q, want true only in the second entry", got)
	}
}
