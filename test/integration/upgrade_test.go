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

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// oldestRelease is the oldest release from which users may upgrade.
const oldestRelease = "fab449e"

// A cluster under load is rolled from each release to this version, and back. No resource is held twice, and each
// version continues from the state that the other stored.
func TestRoll(t *testing.T) {
	t.Parallel()
	long.SkipUnlessLong(t) // each release is compiled for this test
	for _, release := range fleet.Releases {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			rollCluster(t, release)
		})
	}
}

// buildRelease returns the path of the program of a release. It skips the test in a clone without that commit.
func buildRelease(t *testing.T, release string) string {
	t.Helper()
	program, err := fleet.BuildOf(release, t.TempDir(), long.RaceFlags()...)
	if errors.Is(err, fleet.ErrNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return program
}

// rollCluster starts a cluster of release, replaces its nodes one by one with this version, and then rolls them back.
func rollCluster(t *testing.T, release string) {
	before := buildRelease(t, release)
	const sockets, nodes = 60, 3
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	w.Program = before
	if release == oldestRelease { // that release has no --wait-for-etcd
		w.Flags = slices.DeleteFunc(w.Flags, func(f string) bool { return f == fleet.WaitForEtcdFlag })
	}
	w.populate(nodes, sockets)
	l := w.startLoad()
	w.must(w.Put(w.ctx, websocketPath(resourceID(0)), `{"url": 1}`)) // its last good spec keeps running
	for _, next := range []string{locateDrm(), before} {
		w.Program = next
		for range nodes {
			leaver := w.node(len(w.Nodes()) - nodes)
			leaver.Supervisor.Signal(syscall.SIGTERM)
			w.expectNodeExit(leaver, 0)
			w.awaitAllHeld(sockets)
			w.start(leaver.ID)
			w.eventually("the node that has joined bears a part", func() (bool, string) {
				held, err := w.CountClaims(w.ctx)
				w.must(err)
				return held[leaver.ID] > sockets/nodes/2, fmt.Sprint(held)
			})
		}
	}
	l.verify(2 * nodes)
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

// verify stops the load, and checks that everything arrived exactly once. As an exception, one item in flight to the
// sink may be repeated for each of the given stops.
func (l *load) verify(stops int) {
	l.w.t.Helper()
	l.stop()
	sent, listed := int(l.sent.Load()), int(l.listed.Load())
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
			if l.r.posts[fmt.Sprintf("/events e%d", n)] == 0 {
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
	l.w.t.Logf("%d events and %d items came, %d of these again", sent, listed, again)
}
