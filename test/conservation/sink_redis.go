//go:build linux && e2e

package conservation

import (
	"fmt"

	"github.com/drm-cluster/drm/test/redistest"
)

// redisSink is the stream "out" on a server that keeps what it has acknowledged across a restart.
type redisSink struct {
	server *redistest.Server
	lastID string
}

func startRedisSink(s *stage) sink {
	return &redisSink{server: redistest.Start(s.t, "--save", "", "--appendonly", "yes", "--appendfsync", "no"), lastID: "0"}
}

func (r *redisSink) makeSpec(string) object {
	return object{"type": "redis", "url": r.server.URL(), "stream": "out"}
}

func (r *redisSink) readEvents() (events [][]byte) {
	for _, reply := range r.server.Do("XRANGE", "out", "("+r.lastID, "+").([]any) {
		entry := reply.([]any)
		r.lastID = fmt.Sprintf("%s", entry[0])
		for fields := entry[1].([]any); len(fields) > 0; fields = fields[2:] {
			if string(fields[0].([]byte)) == "data" {
				events = append(events, fields[1].([]byte))
			}
		}
	}
	return events
}

// rejectAll puts a string in the stream's place.
func (r *redisSink) rejectAll() func() {
	r.server.Do("EVAL", `redis.call('RENAME', 'out', 'aside'); redis.call('SET', 'out', 'text')`, 0)
	return func() { r.server.Do("RENAME", "aside", "out") }
}

func (r *redisSink) goDown() func() {
	r.server.Kill()
	return r.server.Restart
}

func (r *redisSink) hang() func() {
	r.server.Stop()
	return r.server.Cont
}
