//go:build e2e

package page

import (
	"fmt"
	"slices"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"github.com/drm-cluster/drm"
)

// refusedFeed is the spec of a websocket that backs off for a long time.
const refusedFeed = `{"url":"ws://127.0.0.1:1","reconnect":{"initial":"1m","max":"1m"}}`

// The permission put is enough to pause and resume a resource. Without it, the page shows the commands.
func TestPauseAndResume(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	nodes, _ := c.newFleet("anonymous read\nbackend read,put " + password + "\n")
	a := c.startProcess(nodes, "a")
	c.put(map[string]string{"websocket/gone": refusedFeed, "websocket/old": `{"paused":true}`})
	b := openTab(t, "http://"+a.Address+"/#/resource/websocket/old", 1200, 900, "light")
	b.waitForText("drm resume websocket/old")
	evaluate[any](b, `location.hash = '#/resource/websocket/gone'`)
	b.waitForText("drm pause websocket/gone")
	b.waitForText("troubled: backing off")
	b.saveScreenshot("pause-command")

	b.answerPrompts(password)
	b.click(`main a[href^="?sign-in"]`)
	b.click(`[data-do=pauseResource]`)
	b.checkAccessibility()
	b.click(`dialog[open] [value=yes]`)
	b.waitFor(`document.querySelector('.state').textContent.startsWith('paused')`)
	c.waitForClaims(0)
	b.saveScreenshot("paused")
	b.click(`[data-do=resumeResource]`)
	b.waitForText("troubled: backing off")
	b.waitForText("drm retry websocket/gone") // that needs operate
}

// The page, the node and the offered command all find the words that a row shows.
func TestSearchFindsWhatRowsShow(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	nodes, _ := c.newFleet("anonymous read\n")
	a := c.startProcess(nodes, "a")
	c.put(map[string]string{"websocket/gone": refusedFeed, "websocket/bad": `{"url":"none"}`, "websocket/old": `{"paused":true}`})
	b, sh := openTab(t, "http://"+a.Address+"/#/list", 1200, 900, "light"), newShell(t, c)
	b.waitForText("troubled: backing off")
	b.waitForText("troubled: invalid")
	for query, want := range map[string][]string{
		"invalid": {"websocket/bad"}, "troubled": {"websocket/bad", "websocket/gone"}, "paused": {"websocket/old"},
		"backing off": {"websocket/gone"}, "Troubled: backing_off": {"websocket/gone"}, "zone": {},
	} {
		if page, node, command := b.search(sh, query); !slices.Equal(page, want) || !slices.Equal(node, want) || !slices.Equal(command, want) {
			t.Errorf("%s: the page finds %v, the node %v, the command %v; want %v", query, page, node, command, want)
		}
	}
}

func TestEscapeClearsTheSearch(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	c.put(map[string]string{"imap/one": `{}`, "imap/two": `{}`})
	b := openTab(t, c.start(drm.Options{ID: "a"}).url+"#/list", 1200, 900, "light")
	for _, keys := range []string{"/none", "/none" + kb.Enter} { // Enter takes the focus from the search
		b.press(keys)
		b.waitForText("0 resources match")
		b.press(kb.Escape)
		b.waitForText("2 resources, problems first")
		b.waitFor(`document.querySelector('#q').value === '' && location.hash === '#/list'`)
	}
}

func TestMalformedAddress(t *testing.T) {
	t.Parallel()
	b := openTab(t, newTestCluster(t).start(drm.Options{ID: "a"}).url, 1200, 900, "light")
	for _, step := range [][2]string{
		{"#/list?100%", "0 resources match 100%"},
		{"#/list?5% é", "0 resources match 5% é"},
		{"#/node/%ff", "Node %ff not found."},
		{"#/constructor", "There are no resources yet."},
	} {
		evaluate[any](b, fmt.Sprintf("location.hash = %q", step[0]))
		b.waitFor(fmt.Sprintf(`document.querySelector('h1').textContent === %q`, step[1]))
	}
}

// Without updates, every view has the warning, and the list and a resource say from when their data is.
func TestEveryViewMarksOutdatedData(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	a := c.start(drm.Options{ID: "a"})
	c.put(map[string]string{"imap/one": `{}`, "imap/two": `{"fails":"the server answered 503"}`})
	b := openTab(t, a.url, 1200, 900, "light")
	b.waitForText("All 2 resources are assigned, 1 is troubled")
	if err := a.server.Close(); err != nil {
		t.Fatal(err)
	}
	for _, view := range []struct{ name, args, pattern string }{
		{"list", "", `At [\d:]+ 2 resources`},
		{"resource", "/imap/one", `At [\d:]+ running on a.*Recent errorsUnknown`},
		{"node", "/a", ""},
		{"board", "", `At [\d:]+, all 2 resources were assigned`},
	} {
		evaluate[any](b, fmt.Sprintf("location.hash = '#/%s%s'", view.name, view.args))
		b.waitFor(fmt.Sprintf(`document.querySelector('[data-view=%s]')?.textContent.match(/^No updates for .*%s/)`, view.name, view.pattern))
		b.saveScreenshot("outdated-" + view.name)
		b.checkAccessibility()
	}
}

// At a past time, no view has a button that changes the cluster, and the page sends no change.
func TestPastTimeChangesNothing(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	a := c.start(drm.Options{ID: "a"})
	c.put(map[string]string{"imap/ill": `{"fails":"the server answered 503"}`})
	b := openTab(t, a.url+"#/resource/imap/ill", 1200, 900, "light")
	b.waitFor(`document.querySelector('[data-do=retry]')`)
	b.waitFor(`import('./state.js').then(({live}) => window.events = live.history), window.events?.some(event => event.type === 'trouble')`)
	evaluate[any](b, `import('./state.js').then(({rewindTo, renderNow}) => rewindTo(Date.now() - 1).then(renderNow))`)
	b.waitForText("back to live")
	for _, view := range [][2]string{{"#/resource/imap/ill", "answered 503"}, {"#/node/a", "Holds 1 resource"}} {
		evaluate[any](b, fmt.Sprintf("location.hash = %q", view[0]))
		b.waitForText(view[1])
		if buttons := evaluate[[]string](b, `[...document.querySelectorAll('main button')].map(b => b.textContent)`); len(buttons) > 0 {
			t.Errorf("%s has the buttons %q at a past time", view[0], buttons)
		}
	}
	const cordon = `import('./api.js').then(({request}) => request('v1/nodes/a/cordon', {})).then(() => 'sent', error => error.message)`
	if got := evaluate[string](b, cordon); got != "the page doesn’t show the present, so it changes nothing" {
		t.Errorf("a change at a past time: got %q, want a refusal", got)
	}
	b.click(`#pause`)
	b.waitFor(`document.querySelector('[data-do=drain]')`)
}
