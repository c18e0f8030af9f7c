//go:build linux

package conservation

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// redisSource is the Redis server from which feeds read, with the producer's connection. It is not safe for concurrent
// use.
type redisSource struct {
	t       *testing.T
	server  *redistest.Server
	conn    redis.Conn
	streams []string
}

func startRedisSource(t *testing.T) *redisSource {
	r := &redisSource{t: t, server: redistest.Start(t, "--save", "")}
	r.connect()
	return r
}

func (r *redisSource) connect() {
	conn, err := redis.Dial("tcp", r.server.Addr)
	must(r.t, err)
	r.t.Cleanup(func() { conn.Close() })
	r.conn = conn
}

func (r *redisSource) do(command string, args ...any) any {
	r.t.Helper()
	reply, err := r.conn.Do(command, args...)
	must(r.t, err)
	return reply
}

// cutOff disconnects all clients but the producer, and admits no new ones until restart.
func (r *redisSource) cutOff() {
	r.do("CONFIG", "SET", "maxclients", 1)
	r.do("CLIENT", "KILL", "TYPE", "normal")
	r.do("CLIENT", "KILL", "TYPE", "pubsub")
}

// restart kills the server and starts it again: with its data, with its streams trimmed, or empty.
func (r *redisSource) restart(a amnesia) {
	if a == losesLog {
		for _, key := range r.streams {
			r.do("XTRIM", key, "MAXLEN", 0)
		}
	}
	if a != losesSession {
		r.do("SAVE")
	}
	r.server.Kill()
	r.server.Restart()
	r.connect()
}

// addFeed makes the feed read from this server. The producer sends command with the arguments that makeArgs returns.
func (r *redisSource) addFeed(f *feed, command string, makeArgs func(payload) []any) {
	f.set(object{"url": r.server.URL(), "reconnect": quickReconnect, "max_payload": "2MiB", "ping": object{"timeout": "1h"}})
	f.publish = func(messages []message) error {
		for _, m := range messages[:len(messages)-1] {
			if err := r.conn.Send(command, makeArgs(f.makePayload(m))...); err != nil {
				return err
			}
		}
		_, err := r.conn.Do(command, makeArgs(f.makePayload(messages[len(messages)-1]))...) // returns the first error of all
		return err
	}
}

func openRedisChannel(s *stage, f *feed) {
	s.redis.addFeed(f, "PUBLISH", func(p payload) []any { return []any{f.id, encodeJSON(p)} })
	f.set(object{"channels": []string{f.id}})
}

func openRedisStream(s *stage, f *feed) {
	s.redis.streams = append(s.redis.streams, f.id)
	s.redis.addFeed(f, "XADD", func(p payload) []any {
		args := []any{f.id, "*", "n", p.N, "text", p.Text, "part", p.Part}
		if p.Pad != "" {
			args = append(args, "pad", p.Pad)
		}
		return args
	})
	f.listPosition = func(message) []string { // the newest entry is that of the message
		newest := s.redis.do("XREVRANGE", f.id, "+", "-", "COUNT", 1).([]any)[0].([]any)
		return []string{fmt.Sprintf("%q", newest[0])}
	}
	f.set(object{"mode": "stream", "stream": object{"key": f.id}})
}

func openRedisList(s *stage, f *feed) {
	const readBoth = `return {redis.call('LRANGE', KEYS[1], 0, -1), redis.call('LRANGE', KEYS[2], 0, -1)}`
	processing := "{" + f.id + "}:drm:" + f.id
	s.redis.addFeed(f, "RPUSH", func(p payload) []any { return []any{f.id, encodeJSON(p)} })
	f.set(object{"mode": "list", "list": object{"key": f.id}})
	f.listAtSource = func() map[int]bool {
		numbers := map[int]bool{}
		for _, list := range s.redis.do("EVAL", readBoth, 2, f.id, processing).([]any) {
			for _, element := range list.([]any) {
				var p payload
				must(s.t, json.Unmarshal(element.([]byte), &p))
				numbers[p.N] = true
			}
		}
		return numbers
	}
}
