//go:build e2e

package page

import (
	"testing"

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
