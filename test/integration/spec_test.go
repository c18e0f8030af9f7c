//go:build linux && e2e

package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// resourceInfo is the response of GET /v1/resources/KIND/ID.
type resourceInfo struct {
	Holder  string
	State   string
	Error   string `json:"last_error"`
	Pending *struct{ Reason, Detail string }
	Status  *struct {
		State string
		Error string `json:"last_error"`
	}
}

func (w *world) resourceInfo(node int, id string) (a resourceInfo) {
	w.t.Helper()
	w.must(w.node(node).Get(w.ctx, "/v1/resources/websocket/"+id, &a))
	return a
}

func (w *world) put(id, spec string) {
	w.t.Helper()
	w.must(w.Put(w.ctx, websocketPath(id), spec))
}

// awaitConnection waits until a resource's connection with index n, counted from 0, is open.
func (w *world) awaitConnection(id string, n int) recorder.Conn {
	w.t.Helper()
	var all []recorder.Conn
	w.awaitRecord(fmt.Sprintf("connection %d for %s", n+1, id), func(recorder.Record) bool {
		all = w.rec.Record().Of(id)
		return len(all) > n && all[n].Open()
	})
	return all[n]
}

func TestResourceAddedChangedPausedRemoved(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 3, 10)
	w.put("a", w.spec("a", ""))
	first := w.awaitConnection("a", 0)
	w.awaitAllHeld(11)

	w.put("a", w.spec("a", `, "subscribe": ["changed"]`))
	second := w.awaitConnection("a", 1)
	if second.Epoch <= first.Epoch {
		t.Errorf("after the change its epoch is %d, before it was %d", second.Epoch, first.Epoch)
	}
	w.awaitRecord("the subscription", func(recorder.Record) bool { return w.rec.Record().Of("a")[1].Received > 0 })

	w.put("a", w.spec("a", `, "paused": true`))
	w.awaitAllHeld(10)
	w.eventually("it is reported as paused", func() (bool, string) {
		a := w.resourceInfo(0, "a")
		return a.Pending != nil && a.Pending.Reason == "paused", fmt.Sprintf("%+v", a)
	})
	w.put("a", w.spec("a", ""))
	w.awaitConnection("a", 2)
	w.awaitAllHeld(11)

	w.must(w.Delete(w.ctx, websocketPath("a")))
	w.awaitAllHeld(10)
	w.awaitDeleted("claims/websocket/a")

	w.put("a", w.spec("a", ""))
	w.awaitConnection("a", 3)
	if reopened := len(w.rec.Record().Conns); reopened != 14 {
		t.Errorf("there were %d connections, want 14: the others had nothing to do with it", reopened)
	}
}

// Changing a resource's weight doesn't restart it.
func TestWeightChanged(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 2, 10)
	at := time.Now()
	w.put("r0", w.spec("r0", `, "weight": 2`))
	w.expectNewResourcesHeld(10, 11)
	for _, c := range w.rec.Record().Of("r0") {
		if !c.Open() {
			t.Errorf("%+v was closed", c)
		}
	}
	w.logGaps(at)
}

// After an invalid update, the last good spec keeps running, and the log, the metrics and the API report the error,
// even after the resource has moved.
func TestInvalidSpec(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 2, 10)
	at := time.Now()
	w.put("r0", w.spec("r0", `, "subscribee": ["x"]`))
	holder := w.awaitInvalidSpec("r0", "subscribee", 0)
	w.expectNoChurn(at)

	next := w.node(1 - holder)
	_, err := w.node(holder).Leave(w.ctx)
	w.must(err)
	w.awaitAllHeld(10)
	w.awaitInvalidSpec("r0", "subscribee", 1-holder)

	w.put("r0", w.spec("r0", ""))
	w.eventually("all is well again", func() (bool, string) {
		a := w.resourceInfo(1-holder, "r0")
		m, err := next.Metrics(w.ctx)
		w.must(err)
		return a.Error == "" && a.Status == nil && m[`drm_invalid_specs{kind="websocket"}`] == 0, fmt.Sprintf("%+v", a)
	})
	w.awaitDeleted("status/websocket/r0")
}

// awaitInvalidSpec waits until the running nodes from index first on report an error that contains word, and the
// holder's metrics and log show it. It returns the holder's index.
func (w *world) awaitInvalidSpec(id, word string, first int) int {
	w.t.Helper()
	holder := -1
	w.eventually("it is reported as invalid", func() (bool, string) {
		for i := range w.Nodes()[first:] {
			if i += first; !w.node(i).Supervisor.Running() {
				continue
			}
			a := w.resourceInfo(i, id)
			trouble := a.Error
			if a.Status != nil {
				trouble += a.Status.Error
			}
			if a.State != "invalid" || !strings.Contains(trouble, word) {
				return false, fmt.Sprintf("%+v", a)
			}
			if w.node(i).ID == a.Holder {
				holder = i
			}
		}
		return holder >= 0, "no node holds it"
	})
	w.eventually("metrics and log say so", func() (bool, string) {
		m, err := w.node(holder).Metrics(w.ctx)
		w.must(err)
		return m[`drm_invalid_specs{kind="websocket"}`] == 1 && strings.Contains(w.node(holder).Log(), word), w.node(holder).Tail()
	})
	return holder
}

// A resource whose first spec is invalid opens no connection, and reports why.
func TestInvalidFromTheStart(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 2, 5)
	for id, c := range map[string]struct{ spec, word string }{
		"text":     {`{"url": "ws://`, "JSON"},
		"unknown":  {w.spec("unknown", `, "urll": "x"`), "urll"},
		"type":     {w.spec("type", `, "max_lifetime": 5`), "max_lifetime"},
		"negative": {w.spec("negative", `, "idle_timeout": "-5s"`), "idle_timeout"},
		"absurd":   {w.spec("absurd", `, "idle_timeout": "900000h"`), "idle_timeout"},
		"nourl":    {`{}`, "url"},
		"badurl":   {`{"url": "http//x"}`, "url"},
		"userinfo": {`{"url": "ws://me:secret@127.0.0.1/"}`, "url"},
		"empty":    {"", "empty"},
		"weight":   {w.spec("weight", `, "weight": -1`), "weight"},
	} {
		w.put(id, c.spec)
		w.eventually(id+" is said to be invalid", func() (bool, string) {
			a := w.resourceInfo(0, id)
			output := fmt.Sprintf("%+v %+v %+v", a, a.Status, a.Pending)
			return strings.Contains(output, c.word) && strings.Contains(output, "invalid"), output
		})
		if strings.Contains(fmt.Sprint(w.resourceInfo(0, id)), "secret") {
			t.Errorf("%s: a password is shown", id)
		}
	}
	w.put("text", w.spec("text", ""))
	w.awaitConnection("text", 0)
	connected := map[string]bool{} // the nodes have just joined, so rebalancing may still move a valid one
	for _, conn := range w.rec.Record().Conns {
		connected[conn.Resource] = true
	}
	if len(connected) != 6 {
		t.Errorf("want connections of only the 6 valid resources, got those of %v", connected)
	}
}

// Every node reports malformed keys with the reason, and keeps working.
func TestMalformedKeys(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 2, 5)
	for key, word := range map[string]string{
		"resources/websocket/" + strings.Repeat("x", 5<<10): "256",
		"resources/websocket/with space":                    "not allowed",
		"resources/websocket/..":                            "path",
		"resources/websocket/bad\xff":                       "UTF-8",
		"resources/websocket/a/b":                           "not allowed",
		"resources/websocket/":                              "empty",
		"resources/websocket":                               "kind",
	} {
		w.must(w.Put(w.ctx, key, w.spec("never", "")))
		w.eventually(fmt.Sprintf("%.40q is shown", key), func() (bool, string) {
			for _, n := range w.Nodes() {
				info := w.clusterInfo(n)
				if !listsMalformed(info.Malformed, key, word) {
					return false, fmt.Sprintf("%s: %.1000q", n.ID, info.Malformed)
				}
			}
			return true, ""
		})
	}
	w.expectNewResourcesHeld(5, 10)
}

// listsMalformed reports whether all contains key with an error that mentions word. The reported key may be truncated,
// and has invalid UTF-8 replaced.
func listsMalformed(all []malformedKey, key, word string) bool {
	for _, m := range all {
		want := strings.ToValidUTF8(key, "\uFFFD")
		if (m.Path == want || strings.HasPrefix(want, strings.TrimSuffix(m.Path, "…")) && len(m.Path) > 100) &&
			strings.Contains(m.Error, word) {
			return true
		}
	}
	return false
}

func TestUnknownKind(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 2, 5)
	w.must(w.Put(w.ctx, "resources/carrier-pigeon/a", `{}`))
	w.awaitPending("a", cluster.UnheldKind)
	w.must(w.Delete(w.ctx, "resources/carrier-pigeon/a"))
	w.expectNewResourcesHeld(5, 10)
}

// A resource that requires a label stays pending, with that reason, until a node with the label joins.
func TestRequires(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 2, 5)
	w.put("gpu", w.spec("gpu", `, "requires": {"gpu": "yes"}`))
	w.awaitPending("gpu", cluster.UnheldRequires)
	w.start("n3", "--label=gpu=yes")
	w.awaitConnection("gpu", 0)
	if a := w.resourceInfo(0, "gpu"); a.Holder != "n3" {
		t.Errorf("it is held by %q, want n3", a.Holder)
	}
}

// Nodes tolerate values above etcd's default limit of 1.5 MiB, if that limit has been raised.
func TestHugeValue(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Start(t, fmt.Sprint("--max-request-bytes=", 8<<20))
	w := newWorld(t, etcd.Endpoints())
	w.Client = etcdtest.Client(t, etcd.Endpoints(), func(c *clientv3.Config) { c.MaxCallSendMsgSize = 8 << 20 })
	w.populate(2, 5)
	w.must(w.Put(w.ctx, websocketPath("huge"), `{"url": "x"`+strings.Repeat(" ", 2<<20)+`}`))
	w.eventually("it is reported as invalid", func() (bool, string) {
		a := w.resourceInfo(0, "huge")
		output := fmt.Sprintf("%+v %+v %+v", a, a.Status, a.Pending)
		return strings.Contains(output, "invalid"), fmt.Sprintf("%.500s", output)
	})
	w.must(w.Put(w.ctx, websocketPath("r0"), w.spec("r0", `, "subscribe": ["`+strings.Repeat("x", 2<<20)+`"]`)))
	w.expectNewResourcesHeld(5, 10)
	if size := len(w.node(0).Log()); size > 1<<20 {
		t.Errorf("the log of a node has %d bytes: values are written into it", size)
	}
}

// awaitPending waits until every node reports the resource as pending for the given reason.
func (w *world) awaitPending(id, reason string) {
	w.t.Helper()
	w.eventually(id+" is said to wait", func() (bool, string) {
		for _, n := range w.Nodes() {
			info := w.clusterInfo(n)
			found := false
			for _, p := range info.Examples {
				found = found || p.ID == id && p.Reason == reason && p.Detail != ""
			}
			if !found || info.Pending[reason].Count != 1 {
				return false, fmt.Sprintf("%s: %+v", n.ID, info.Examples)
			}
		}
		return true, ""
	})
}
