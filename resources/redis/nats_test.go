//go:build e2e

package redis

import (
	"fmt"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/natstest"
)

// Integers above 2^53 and long decimals keep their digits from a channel, stream or list, through filter and transform,
// to Redis and NATS. Objects that are passed on whole keep their bytes.
func TestEveryDigitSurvives(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	hub := natstest.Start(t)
	kept := natstest.CreateStream(t, hub.JetStream(t), "OUT", "out.>")
	const trade = `{"price":123456789012.123456789012,"id":9007199254740993,"total":1.50}`
	const shape = `"filter": "%[1]s.id == 9007199254740993", "transform": "{'id': %[1]s.id, 'price': %[1]s.price, 'trade': %[1]s}", `
	const made = `{"id":9007199254740993,"price":123456789012.123456789012,"trade":%s}`
	for id, c := range map[string]struct{ follow, data, trade string }{
		"channel": {`"channels": ["c"]`, "data", trade},
		"stream":  {`"mode": "stream", "stream": {"key": "s", "start": "0"}`, "fromJSON(data.v)", `{"id":9007199254740993,"price":123456789012.123456789012,"total":1.50}`},
		"list":    {`"mode": "list", "list": {"key": "l"}`, "data", trade},
	} {
		for to, sink := range map[string]string{
			"redis": `"type": "redis", "url": "` + w.URL() + `", "stream": "out.{id}"`,
			"nats":  `"type": "nats", "url": "` + hub.URL + `", "subject": "out.{id}"`,
		} {
			name := id + "-" + to
			h := w.node.hold(name, `{"url": "`+w.URL()+`", `+c.follow+`, `+fmt.Sprintf(shape, c.data)+fastReconnect+`, "emit_gaps": false, "sink": {"format": "raw", `+sink+`}}`, w.newClaim(name)).awaitConnected()
			switch id {
			case "channel":
				w.Do("PUBLISH", "c", trade)
			case "stream":
				w.Do("XADD", "s", "*", "v", trade)
			case "list":
				w.Do("RPUSH", "l", trade)
			}
			got := ""
			w.WaitFor("have "+name, func() bool {
				if to == "nats" {
					m, err := kept.GetLastMsgForSubject(t.Context(), "out."+name)
					if err == nil {
						got = string(m.Data)
					}
					return err == nil
				}
				if w.Do("XLEN", "out."+name) == int64(0) {
					return false
				}
				entries, err := redis.Values(w.Do("XRANGE", "out."+name, "-", "+"), nil)
				if err != nil {
					t.Fatal(err)
				}
				var id string
				var fields []string
				if _, err := redis.Scan(entries[0].([]any), &id, &fields); err != nil {
					t.Fatal(err)
				}
				got = fields[len(fields)-1] // data
				return true
			})
			if want := fmt.Sprintf(made, c.trade); got != want {
				t.Errorf("%s:\n got %s\nwant %s", name, got, want)
			}
			h.stop()
		}
	}
}
