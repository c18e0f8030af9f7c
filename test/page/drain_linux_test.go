//go:build e2e

package page

import (
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

func TestDrainDialogWarnsOfBufferedMessages(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	_, nodes := newOutage(t)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	feed := ports.Take(t, "127.0.0.1")
	servertest.Start(t, feed, nodes.Program, "feed", "--listen="+feed)
	must(nil, nodes.Put(t.Context(), "resources/websocket/blocked",
		`{"url": "ws://`+feed+`/ticks", "prefers": {"node": "a"}, "sink": {"type": "http", "url": "http://`+ports.Take(t, "127.0.0.1")+`/"}}`))
	a, err := nodes.Start(t.Context(), "a")
	must(nil, err)
	b := openTab(t, "http://"+a.Address+"/#/resource/websocket/blocked", 1440, 900, "light")
	b.waitForText("connection refused")
	must(nodes.Start(t.Context(), "b"))
	must(nil, nodes.Put(t.Context(), "turns/migrate/key", `{"node": "a"}`))
	evaluate[string](b, `location.hash = '#/node/a'`)
	b.waitFor(`document.querySelector('[data-do=drain]')`)
	evaluate[bool](b, `document.querySelector('[data-do=drain]').click(), true`)
	b.waitForText("1 feed with a blocked sink will lose buffered messages: websocket/blocked.")
	b.waitForText("would also stop: lock migrate.")
}

// Neither the page nor the command counts a resource that can't move as moving.
func TestDrainCountsOnlyWhatMoves(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	a := c.start(drm.Options{ID: "a", Zone: "here"})
	c.put(map[string]string{"imap/free": `{"prefers":{"zone":"here"}}`, "imap/bound": `{"requires":{"zone":"here"}}`})
	c.waitForClaims(2)
	b, sh := openTab(t, a.url+"#/node/a", 1200, 900, "light"), newShell(t, c)
	expectDialog := func(want ...string) {
		t.Helper()
		b.click(`[data-do=drain]`)
		b.waitFor(`document.querySelector('dialog').open`)
		got := evaluate[[]string](b, `[...document.querySelectorAll('dialog p')].map(p => p.textContent)`)
		if !slices.EqualFunc(got, want, strings.HasPrefix) {
			t.Errorf("the dialog says %q, want paragraphs that begin with %q", got, want)
		}
		b.click(`dialog [value=no]`)
	}
	expectDialog("Nothing moves now.", "2 resources can't move")
	c.start(drm.Options{ID: "b"})
	b.waitFor(`fetch('v1/nodes/a/drain', {method: 'POST', body: '{"dry_run": true}'}).then(r => r.json()).then(plan => window.to = plan.to), window.to?.b`)
	expectDialog("1 resource will move: 1 to b.", "1 resource can't move")
	if out := sh.run("drm drain a --force --wait=false", "a is being drained of 1 resource;"); !strings.Contains(out, "1 of its 2 resources can't move") {
		t.Errorf("want a warning of the resource that stays, got:\n%s", out)
	}
}
