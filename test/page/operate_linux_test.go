//go:build e2e

package page

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// A read-only user sees commands. After signing in through the browser's prompt, the user gets buttons to replay and
// drop events and to retry resources.
func TestOperators(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	c := newTestCluster(t)
	program, at := c.startAuthenticatedNode()
	shop := newShop(t)
	c.put(map[string]string{"webhook/shop": fmt.Sprintf(`{"url":%q,"topics":["orders"],"start":"oldest","retry":{"schedule":["1ms"]}}`, shop.URL)})
	for _, id := range []string{"first", "second"} {
		publish := exec.CommandContext(t.Context(), program, "publish", "orders", "--data", "1", "--id", id, "--prefix", c.prefix, "--endpoints", os.Getenv("ETCDCTL_ENDPOINTS"))
		if output, err := publish.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
	}

	b := openTab(t, "http://"+at+"/#/resource/webhook/shop", 1200, 900, "light")
	b.waitForText("Dead letters")
	b.waitForText("first")
	b.waitForText("second")
	if buttons := evaluate[int](b, `document.querySelectorAll('[data-do=settle], [data-do=retry], [data-do=drain]').length`); buttons > 0 {
		t.Errorf("who may only read has %d buttons", buttons)
	}
	evaluate[any](b, `location.hash = '#/node/a'`)
	b.waitForText("drm drain a")
	b.saveScreenshot("read-only")
	b.checkAccessibility()
	b.answerPrompts(password)
	evaluate[any](b, `document.querySelector('main a[href^="?sign-in"]').click()`)
	b.waitFor(`document.querySelector('[data-do=drain]')`) // the same view as before signing in

	evaluate[any](b, `location.hash = '#/resource/webhook/shop'`)
	settle := func(what, event string) {
		t.Helper()
		button := fmt.Sprintf(`document.querySelector('[data-do=settle][data-what=%s][data-choice*=%s]')`, what, event)
		b.waitFor(button)
		evaluate[any](b, button+".click()")
		b.waitFor(`document.querySelector('dialog').open`)
		b.checkAccessibility()
		b.saveScreenshot(what)
		evaluate[any](b, `document.querySelector('dialog [value=yes]').click()`)
		b.waitFor("!" + button)
	}
	shop.accepting.Store(true)
	settle("replay", "first")
	settle("drop", "second")
	b.waitForText("No events need attention.")
	if got := shop.receivedIDs(); got != "first" {
		t.Errorf("the receiver has taken %q; want the one that was sent again", got)
	}

	// A failing resource has a retry button, unless its spec is invalid.
	c.put(map[string]string{
		"websocket/bad":  `{"url":"none"}`,
		"websocket/gone": `{"url":"ws://127.0.0.1:1","reconnect":{"initial":"1m","max":"1m"}}`,
	})
	evaluate[any](b, `location.hash = '#/resource/websocket/bad'`)
	b.waitForText("drm edit websocket/bad")
	if evaluate[bool](b, `!!document.querySelector('[data-do=retry]')`) {
		t.Error("a spec that is wrong is offered to be tried again")
	}
	evaluate[any](b, `location.hash = '#/resource/websocket/gone'`)
	b.waitFor(`/ failed attempts? since /.test(document.body.innerText)`) // the holder has recorded the failure
	before := c.modRevision("resources/websocket/gone")
	evaluate[any](b, `document.querySelector('[data-do=retry]').click()`)
	c.waitForWrite("resources/websocket/gone", before)
}

const password = "a-token-to-operate-it"

// startAuthenticatedNode starts a drm process with an access file, and returns the path of its binary and its address.
func (c *testCluster) startAuthenticatedNode() (program, address string) {
	c.t.Helper()
	nodes, _ := c.newFleet("anonymous read\noncall read,operate " + password + "\n")
	return nodes.Program, c.startProcess(nodes, "a").Address
}

// newFleet returns a fleet without nodes, and the path of their access file, which has the given lines.
func (c *testCluster) newFleet(lines string) (nodes *fleet.Fleet, accessFile string) {
	c.t.Helper()
	program, err := fleet.Build(c.t.TempDir())
	if err != nil {
		c.t.Fatal(err)
	}
	accessFile = filepath.Join(c.t.TempDir(), "access")
	writeAccessFile(c.t, accessFile, lines)
	nodes, err = fleet.New(fleet.Config{
		Program: program, Dir: c.t.TempDir(), Client: c.etcd, Prefix: c.prefix, Flags: []string{fleet.WaitForEtcdFlag, "--access-file", accessFile},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(nodes.Close)
	return nodes, accessFile
}

// writeAccessFile replaces the file at path in one step.
func writeAccessFile(t *testing.T, path, lines string) {
	t.Helper()
	if err := errors.Join(os.WriteFile(path+".new", []byte(lines), 0o600), os.Rename(path+".new", path)); err != nil {
		t.Fatal(err)
	}
}

func (c *testCluster) startProcess(nodes *fleet.Fleet, id string, flags ...string) *fleet.Node {
	c.t.Helper()
	node, err := nodes.Start(c.t.Context(), id, flags...)
	if err != nil {
		c.t.Fatal(err)
	}
	return node
}

// shop is a webhook receiver that rejects all requests until accepting is set.
type shop struct {
	*httptest.Server
	accepting atomic.Bool
	mu        sync.Mutex
	ids       []string
}

func newShop(t *testing.T) *shop {
	s := &shop{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.accepting.Load() {
			http.Error(w, "closed", http.StatusBadRequest)
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.ids = append(s.ids, r.Header.Get("webhook-id"))
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *shop) receivedIDs() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.ids, " ")
}
