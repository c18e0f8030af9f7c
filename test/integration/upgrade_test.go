//go:build linux && e2e

package integration

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// A cluster under load is rolled from the last release to this version, and back. No resource is held twice, and each
// version continues from the state that the other stored.
func TestRoll(t *testing.T) {
	t.Parallel()
	long.SkipUnlessLong(t) // the release is compiled for this test
	released := buildLastRelease(t)
	for name, losesMachines := range map[string]bool{"planned stops": false, "lost machines": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rollCluster(t, released, losesMachines)
		})
	}
}

// rollCluster replaces the nodes of the program released one by one with this version, and then rolls them back. With
// losesMachines, the first replaced node of each way loses its machine, and a node of the other version takes over
// before the leases expire.
func rollCluster(t *testing.T, released string, losesMachines bool) {
	const sockets, nodes = 60, 3
	losses := 0
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	w.Program = released
	w.populate(nodes, sockets)
	live := slices.Clone(w.Nodes())
	l := w.startLoad()
	w.must(w.Put(w.ctx, websocketPath(resourceID(0)), `{"url": 1}`)) // its last good spec keeps running
	restart := func(i int) {
		w.awaitAllHeld(sockets)
		live[i] = w.start(live[i].ID)
		w.eventually("the node that has joined bears a part", func() (bool, string) {
			held, err := w.CountClaims(w.ctx)
			w.must(err)
			return held[live[i].ID] > sockets/nodes/2, fmt.Sprint(held)
		})
	}
	for _, next := range []string{locateDrm(), released} {
		w.Program = next
		for i := range nodes {
			live[i].Supervisor.Signal(syscall.SIGTERM)
			w.expectNodeExit(live[i], 0)
			if restart(i); i == 0 && losesMachines {
				// The last node monitors the first. It takes over early only once it has known etcd's leader for 22 s, and
				// the loss takes 12 s to prove. These events take another 12 s.
				w.awaitPosts(l.r, fmt.Sprint("/events e", l.sent.Load()+1200), 1)
				w.expectEarlyTakeover(live[i], sockets)
				restart(i)
				losses++
			}
		}
	}
	l.verify(2*nodes+losses, losesMachines)
}

// buildLastRelease returns the path of the last release's program. It skips the test in a clone without that commit.
func buildLastRelease(t *testing.T) string {
	t.Helper()
	program, err := fleet.BuildOf(fleet.LastRelease, t.TempDir(), long.RaceFlags()...)
	if errors.Is(err, fleet.ErrNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return program
}

// expectEarlyTakeover ends the machine of n, and waits until the other nodes hold all of the given number of resources.
// One of them must mark the key of n as over before its lease expires.
func (w *world) expectEarlyTakeover(n *fleet.Node, resources int) {
	w.t.Helper()
	lost, at := w.heldBy(n.ID), time.Now()
	n.KillBoth()
	w.awaitKeys("the end of "+n.ID, w.Prefix+cluster.NodePath(n.ID), func(keys map[string]string) bool {
		if len(keys) == 0 {
			w.t.Errorf("the key of %s has expired, want a peer to mark it as over before", n.ID)
		}
		return len(keys) == 0 || strings.Contains(fmt.Sprint(keys), `"over":`)
	})
	w.awaitReconnect(lost, resources, at)
}

// load generates events for a webhook and items for a poll.
type load struct {
	w            *world
	r            *receiver
	listed, sent atomic.Int64
	stop         func()
}

func (w *world) startLoad() *load {
	w.t.Helper()
	l := &load{w: w, r: newReceiver(w.t)}
	api := httptest.NewServer(http.HandlerFunc(func(a http.ResponseWriter, _ *http.Request) {
		var items []string
		for last, i := l.listed.Add(1), int64(-30); i <= 0; i++ {
			items = append(items, fmt.Sprintf(`{"item": %d}`, 31+last+i))
		}
		fmt.Fprintf(a, "[%s]", strings.Join(items, ","))
	}))
	w.t.Cleanup(api.Close)
	_, port, _ := strings.Cut(api.Listener.Addr().String(), ":")
	w.must(w.Put(w.ctx, "resources/http_poll/items", fmt.Sprintf(`{"url": %q, "interval": "200ms", "min_interval": "100ms",
		"emit": "items", "id": "data.item", "sink": {"type": "http", "url": "%s/items"},
		"network": {"allow_http": true, "ports": [%s]}}`, api.URL, l.r.URL, port)))
	w.putWebhook("events", l.r.URL+"/events", "effectively_once")
	done := make(chan struct{})
	var sending sync.WaitGroup
	sending.Go(func() {
		pace := time.NewTicker(10 * time.Millisecond)
		defer pace.Stop()
		for {
			select {
			case <-done:
				return
			case <-pace.C:
			}
			n := l.sent.Add(1)
			if _, err := w.Client.Put(w.ctx, fmt.Sprintf("%stopics/t/e%d", w.Prefix, n), `{"n":1}`); err != nil {
				w.t.Errorf("publish: %v", err)
				return
			}
		}
	})
	l.stop = sync.OnceFunc(func() { close(done); sending.Wait() })
	w.t.Cleanup(l.stop)
	return l
}

var itemInBody = regexp.MustCompile(`"item": ?(\d+)`)

// verify stops the load, and checks that everything arrived exactly once. As exceptions, an event in flight may be in
// doubt instead if machines were lost, and one item in flight to the sink may be repeated for each of the given stops.
func (l *load) verify(stops int, hasLostMachines bool) {
	l.w.t.Helper()
	l.stop()
	sent, listed := int(l.sent.Load()), int(l.listed.Load())
	doubts, err := l.w.Client.Get(l.w.ctx, l.w.Prefix+"state/webhook/events/doubt/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	l.w.must(err)
	if !hasLostMachines && len(doubts.Kvs) > 0 {
		l.w.t.Errorf("%d events are in doubt after planned stops, want none", len(doubts.Kvs))
	}
	inDoubt := map[string]bool{}
	for _, kv := range doubts.Kvs {
		_, id, _ := strings.Cut(string(kv.Key), "~t~")
		inDoubt[id] = true
	}
	items := func() map[string]int {
		came := map[string]int{}
		for name, bodies := range l.r.bodies {
			if strings.HasPrefix(name, "/items") {
				for _, found := range itemInBody.FindAllStringSubmatch(strings.Join(bodies, "\n"), -1) {
					came[found[1]]++
				}
			}
		}
		return came
	}
	l.w.awaitReceiver(l.r, fmt.Sprintf("%d events and %d items", sent, listed), func() bool {
		for n := 1; n <= sent; n++ {
			if l.r.posts[fmt.Sprintf("/events e%d", n)] == 0 && !inDoubt[fmt.Sprint("e", n)] {
				return false
			}
		}
		return len(items()) >= listed+30
	})
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	again := 0
	for name, n := range l.r.posts {
		if n > 1 && strings.HasPrefix(name, "/events") {
			l.w.t.Errorf("%s came %d times", name, n)
		}
	}
	for _, n := range items() {
		again += n - 1
	}
	if again > stops {
		l.w.t.Errorf("%d items came again, after %d stops", again, stops)
	}
	l.w.t.Logf("%d events came or are in doubt (%d), and %d items came, %d of these again", sent, len(inDoubt), listed, again)
}
