//go:build e2e

package page

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/recorder"
	"github.com/drm-cluster/drm/internal/testing/servertest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// startProxy runs nginx with the manual's configuration in front of a node, and returns the URL of the page.
func startProxy(t *testing.T, nodeURL string) string {
	t.Helper()
	manual, err := os.ReadFile("../../docs/reference/page.md")
	if err != nil {
		t.Fatal(err)
	}
	location := regexp.MustCompile("(?s)```nginx\n(.*?)```").FindStringSubmatch(string(manual))[1]
	proxy := servertest.StartNginx(t, servertest.NginxConfig{Location: strings.ReplaceAll(location, "http://drm-nodes/", nodeURL)})
	return "http://" + proxy.Address + "/drm/"
}

// Signing in, live messages and restarts work under a reverse proxy's sub-path.
func TestFeedBehindAProxy(t *testing.T) {
	long.SkipUnlessLong(t)
	c := newTestCluster(t)
	_, at := c.startAuthenticatedNode()
	feed, err := recorder.Start("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(feed.Close)
	awaitConnections := func(n int) {
		t.Helper()
		wait.Until(t, fmt.Sprint("a subscription on connection ", n), func() bool {
			all := feed.Record().Of("trades")
			return len(all) == n && all[n-1].Received > 0
		})
	}
	c.put(map[string]string{"websocket/trades": fmt.Sprintf(`{"url":%q,"subscribe":["hello"]}`, feed.URL("trades"))})
	awaitConnections(1)
	b := openTab(t, startProxy(t, "http://"+at+"/")+"#/resource/websocket/trades", 1200, 900, "light")
	b.waitForText("No message since this run started.")
	b.waitForText("drm tail websocket/trades")
	b.answerPrompts(password)
	b.click(`a[href^="?sign-in"]`)
	b.click(`[data-do=tail]`)
	b.waitForText("attached to node a")
	feed.Send("<b>first</b>\u202e")
	b.waitForText(`<b>first</b>\u202e`)
	b.waitForText("Last message ")
	b.click(`[data-do=restart]`)
	b.click(`dialog[open] [value=yes]`)
	awaitConnections(2)
	feed.Send("after the restart")
	b.waitForText("after the restart")
	b.saveScreenshot("messages")
	b.checkAccessibility()
}

// When its node is gone, a page behind a proxy doesn't look for another node, although it could reach one.
func TestBrowserStaysAtTheProxy(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	c := newTestCluster(t)
	c.start(drm.Options{ID: "other"})
	first := c.start(drm.Options{ID: "first"})
	address := startProxy(t, first.url)
	b := openTab(t, address, 1200, 900, "light")
	b.waitFor(`document.querySelectorAll('article.node').length === 2`)
	if err := first.server.Close(); err != nil {
		t.Fatal(err)
	}
	b.waitFor(fmt.Sprintf(`location.href !== %q || document.body.textContent.match(/No updates for (\d+) s/)?.[1] > 12`, address))
	if now := evaluate[string](b, `location.href`); now != address {
		t.Errorf("the browser has left the proxy for %s", now)
	}
}
