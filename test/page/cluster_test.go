package page

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/test/etcdtest"
)

var pictures = flag.String("pictures", "", "where to keep pictures of the page")

func TestMain(m *testing.M) { os.Exit(etcdtest.Main(m)) }

// town is a cluster inside the test: real nodes on a real etcd, whose resources do nothing.
type town struct {
	t      *testing.T
	prefix string
	etcd   *clientv3.Client
	nodes  map[string]*house
}

type house struct {
	*drm.Node
	url    string
	server *http.Server
}

var towns atomic.Int32

func newTown(t *testing.T) *town {
	t.Helper()
	etcd := etcdtest.Client(t, []string{os.Getenv("ETCDCTL_ENDPOINTS")})
	return &town{t: t, prefix: fmt.Sprintf("/town-%d/", towns.Add(1)), etcd: etcd, nodes: map[string]*house{}}
}

// kinds are those of a real cluster.
var kinds = []string{"http_poll", "imap", "redis", "webhook", "websocket"}

// do does nothing, or fails or finishes if the spec says so.
func do(ctx context.Context, r *drm.Resource) error {
	if _, why, fails := strings.Cut(string(r.Spec), `"fails":"`); fails {
		why, _, _ = strings.Cut(why, `"`)
		return errors.New(why)
	}
	if !strings.Contains(string(r.Spec), `"finishes"`) {
		<-ctx.Done()
	}
	return nil
}

// start starts a node that serves its page.
func (c *town) start(o drm.Options) *house {
	c.t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatal(err)
	}
	o.Prefix, o.Address, o.Log, o.Version = c.prefix, listener.Addr().String(), slog.New(slog.DiscardHandler), "1.0.0"
	o.TTL = time.Minute // for a machine that is busy
	node, err := drm.Open(c.t.Context(), o)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, kind := range kinds {
		node.HandleFunc(kind, do)
	}
	h := &house{node, "http://" + o.Address + "/", &http.Server{Handler: node.Handler()}}
	c.nodes[o.ID] = h
	ended := make(chan error, 2)
	go func() { ended <- node.Run(context.Background()) }()
	go func() { ended <- h.server.Serve(listener) }()
	c.t.Cleanup(func() {
		if err := errors.Join(h.server.Close(), node.Close()); err != nil {
			c.t.Error(err)
		}
		<-ended
		<-ended
	})
	return h
}

// put puts specs, many at a time.
func (c *town) put(specs map[string]string) {
	c.t.Helper()
	var ops []clientv3.Op
	send := func() {
		if _, err := c.etcd.Txn(c.t.Context()).Then(ops...).Commit(); err != nil {
			c.t.Fatal(err)
		}
		ops = nil
	}
	for key, spec := range specs {
		if ops = append(ops, clientv3.OpPut(c.prefix+"resources/"+key, spec)); len(ops) == 100 {
			send()
		}
	}
	send()
}

// dozen is a small cluster with a bit of everything.
func dozen(t *testing.T) *town {
	t.Helper()
	c, six := newTown(t), int64(6)
	c.start(drm.Options{ID: "fra-1", Zone: "fra", Environment: "production=red"})
	c.start(drm.Options{ID: "ams-1", Zone: "ams", Environment: "production=red"})
	c.start(drm.Options{ID: "par-1", Zone: "par", Environment: "production=red", Capacity: &six})
	c.put(map[string]string{
		"http_poll/shipments":  `{"url":"https://api.carrier.example/v2/track","fails":"https://api.carrier.example/v2/track answered 503 Service Unavailable"}`,
		"http_poll/weather":    `{"url":"https://weather.example/v1/now"}`,
		"imap/support":         `{"url":"imaps://mail.example.com/support","user":"support","password":"hunter2"}`,
		"redis/alerts":         `{}`,
		"redis/sessions":       `{}`,
		"webhook/billing":      `{}`,
		"webhook/crm":          `{}`,
		"webhook/shop":         `{}`,
		"websocket/quotes-fx":  `{}`,
		"websocket/trades-btc": `{"weight":3}`,
		"websocket/trades-eth": `{}`,
		"websocket/trades-us":  `{"requires":{"zone":"us-1"}}`,
	})
	return c
}

// held waits until so many resources are held.
func (c *town) held(n int64) {
	c.t.Helper()
	look := time.NewTicker(50 * time.Millisecond)
	defer look.Stop()
	for late := time.After(patience); ; {
		answer, err := c.etcd.Get(c.t.Context(), c.prefix+"claims/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			c.t.Fatal(err)
		}
		if answer.Count == n {
			return
		}
		select {
		case <-look.C:
		case <-late:
			c.t.Fatalf("%d of %d resources are held", answer.Count, n)
		}
	}
}

// rev is when a key was written last.
func (c *town) rev(path string) int64 {
	c.t.Helper()
	answer, err := c.etcd.Get(c.t.Context(), c.prefix+path)
	if err != nil || len(answer.Kvs) != 1 {
		c.t.Fatalf("get %s: %v, %v", path, answer, err)
	}
	return answer.Kvs[0].ModRevision
}

// rewritten waits until a key has been written after a revision.
func (c *town) rewritten(path string, after int64) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	for range c.etcd.Watch(ctx, c.prefix+path, clientv3.WithRev(after+1)) {
		return
	}
	c.t.Errorf("%s was not written again", path)
}
