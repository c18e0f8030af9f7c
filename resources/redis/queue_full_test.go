package redis

import (
	"strings"
	"testing"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/test/redistest"
)

// exhaustMemory keeps the server above maxmemory, however much is removed.
func exhaustMemory(s *redistest.Server) { s.Do("CONFIG", "SET", "maxmemory", 1) }

func TestFullServerIsDrained(t *testing.T) {
	t.Parallel()
	for _, acl := range []string{"+eval", "-eval"} {
		for from, push := range map[string]string{"left": "RPUSH", "right": "LPUSH"} {
			t.Run(acl+" "+from, func(t *testing.T) {
				t.Parallel()
				s := redistest.Start(t)
				s.Do("RPUSH", "{jobs}:drm:q", "left over")
				s.Do(push, "jobs", "1", "2", "", "1", "3")
				s.Do("ACL", "SETUSER", "default", acl)
				exhaustMemory(s)
				h := queued(newNode(t, nil), s, `"key": "jobs", "count": 2, "from": "`+from+`"`, "")
				for _, want := range []string{"left over", "1", "2", "", "1", "3"} {
					h.data(want)
				}
				s.Until("refuse BLMOVE", func() bool { return strings.Contains(string(s.Do("INFO", "commandstats").([]byte)), "blmove") })
				s.Do("CONFIG", "SET", "maxmemory", 0)
				s.Do(push, "jobs", "4")
				h.data("4")
				for len(h.conditions) > 0 {
					if c := <-h.conditions; c.Err != nil {
						t.Errorf("reported %v", c.Err)
					}
				}
			})
		}
	}
}

func TestFullServerKeepsUndeliveredElements(t *testing.T) {
	t.Parallel()
	for acl, list := range map[string]string{"+eval": "{jobs}:drm:q", "-eval": "jobs"} {
		s := redistest.Start(t)
		n := newNode(t, nil)
		v := shut(n)
		s.Do("RPUSH", "jobs", "1", "3")
		s.Do("ACL", "SETUSER", "default", acl)
		exhaustMemory(s)
		h := queued(n, s, `"key": "jobs", "count": 1`, "")
		receive(t, v.gates, "nothing is written")
		s.Do("CONFIG", "SET", "maxmemory", 0)
		s.Do("LSET", list, 0, "2") // another client takes the element, and a new one is in its place
		exhaustMemory(s)
		v.release()
		for _, want := range []string{"1", "2", "3"} {
			h.data(want)
		}
	}
}

func TestFullServerTakesElementsBackAndAside(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	v := shut(n)
	long := strings.Repeat("x", 2000)
	s.Do("RPUSH", "jobs", "1", long, "3")
	exhaustMemory(s)
	h := queued(n, s, `"key": "jobs"`, "")
	receive(t, v.gates, "nothing is written")
	h.end()
	holds(s, "jobs", "1", long, "3")
	v.release()
	h = queued(newNode(t, nil), s, `"key": "jobs"`, `, "max_payload": "1KiB"`)
	h.data("1")
	h.gap("too_long")
	h.data("3")
	holds(s, "{jobs}:drm:q:too_long", long)
}

func TestFullServerStreamIsRead(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add("1-0", "a")
	exhaustMemory(w.Server)
	w.tail(`, "start": "0"`).entry("1-0", "a")
}

func TestFullServerNamesMissingPermissions(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Do("RPUSH", "jobs", "1")
	s.Do("ACL", "SETUSER", "default", "-eval", "-lrem")
	exhaustMemory(s)
	n := newNode(t, nil)
	queued(n, s, `"key": "jobs"`, "").troubled(resources.StateBackingOff, "allow the user EVAL and LREM")
	if len(n.from("drm/redis/q")) > 0 {
		t.Error("an element was delivered that can't be removed")
	}
}
