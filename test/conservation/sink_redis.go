//go:build linux

package conservation

import (
	"cmp"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// redisSink has streams for each feed, on a server that keeps what it has acknowledged across a restart.
type redisSink struct {
	server  *redistest.Server
	suffix  string            // follows the feed's id in the field stream
	lastIDs map[string]string // by stream
}

func startRedisSink(suffix string) func(*stage) sink {
	return func(s *stage) sink {
		server := redistest.Start(s.t, "--save", "", "--appendonly", "yes", "--appendfsync", "no")
		return &redisSink{server: server, suffix: suffix, lastIDs: map[string]string{}}
	}
}

func (r *redisSink) makeSpec(id string) object {
	return object{"type": "redis", "url": r.server.URL(), "stream": id + r.suffix}
}

// readEvents reads every key, so that it also finds an event in a stream that no feed should have.
func (r *redisSink) readEvents() (events []rawEvent) {
	keys := r.server.Do("KEYS", "*").([]any)
	if len(keys) == 0 {
		return nil
	}
	args := append([]any{"STREAMS"}, keys...)
	for _, key := range keys {
		args = append(args, cmp.Or(r.lastIDs[string(key.([]byte))], "0"))
	}
	streams, _ := r.server.Do("XREAD", args...).([]any) // nil if nothing is new
	for _, stream := range streams {
		key, entries := string(stream.([]any)[0].([]byte)), stream.([]any)[1].([]any)
		for _, reply := range entries {
			entry := reply.([]any)
			r.lastIDs[key] = string(entry[0].([]byte))
			for fields := entry[1].([]any); len(fields) > 0; fields = fields[2:] {
				if string(fields[0].([]byte)) == "data" {
					events = append(events, rawEvent{key, fields[1].([]byte)})
				}
			}
		}
	}
	return events
}

// rejectAll puts a string in the place of each stream.
func (r *redisSink) rejectAll() func() {
	r.server.Do("EVAL", `for _, k in ipairs(redis.call('KEYS', '*')) do redis.call('RENAME', k, '~' .. k); redis.call('SET', k, 'text') end`, 0)
	return func() {
		r.server.Do("EVAL", `for _, k in ipairs(redis.call('KEYS', '~*')) do redis.call('RENAME', k, k:sub(2)) end`, 0)
	}
}

func (r *redisSink) goDown() func() {
	r.server.Kill()
	return r.server.Restart
}

func (r *redisSink) hang() func() {
	r.server.Stop()
	return r.server.Cont
}
