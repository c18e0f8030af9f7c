//go:build e2e

package page

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// views lists each view, with a text that it shows for newSampleCluster.
var views = []struct{ name, at, wantText string }{
	{"board", "#/board", "1 of 12 resources is unassigned, 1 is troubled."},
	{"timeline", "#/timeline", "Events j and k"},
	{"list", "#/list", "12 resources, problems first"},
	{"resource", "#/resource/http_poll/shipments", "Eligible"},
	{"nowhere", "#/resource/websocket/trades-us", "Its label zone is par, not us-1"},
	{"node", "#/node/par-1", ", free capacity "},
}

// Every view is accessible and fits the screen, in both themes, on a desktop and on a phone.
func TestViews(t *testing.T) {
	t.Parallel()
	c := newSampleCluster(t)
	c.waitForClaims(11)
	screens := []struct {
		name          string
		width, height int64
		scheme        string
	}{{"light", 1440, 900, "light"}, {"phone-dark", 360, 780, "dark"}, {"dark", 1440, 900, "dark"}, {"phone", 360, 780, "light"}}
	if !long.Enabled() && *pictures == "" {
		screens = screens[:1]
	}
	for _, screen := range screens {
		t.Run(screen.name, func(t *testing.T) {
			b := openTab(t, c.nodes["fra-1"].url, screen.width, screen.height, screen.scheme)
			for _, v := range views {
				evaluate[any](b, fmt.Sprintf("location.hash = %q", v.at))
				b.waitForText(v.wantText)
				b.saveScreenshot(v.name + "-" + screen.name)
				b.checkAccessibility()
				const cutOff = `[...document.querySelectorAll('td.soft, td.verdict')].filter(e => e.getBoundingClientRect().right > innerWidth).length`
				if count := evaluate[int](b, cutOff); count > 0 {
					t.Errorf("%s has %d reasons that end beyond the screen", v.name, count)
				}
				if over := evaluate[int](b, "document.documentElement.scrollWidth - innerWidth"); over > 0 {
					t.Errorf("%s is %d pixels wider than the screen", v.name, over)
				}
			}
		})
	}
}

// A response that breaks off after its status is a failed request, not data.
func TestTruncatedResponseIsAFailure(t *testing.T) {
	t.Parallel()
	node, err := url.Parse(newTestCluster(t).start(drm.Options{ID: "a"}).url)
	if err != nil {
		t.Fatal(err)
	}
	routes := http.NewServeMux()
	routes.Handle("/", httputil.NewSingleHostReverseProxy(node))
	routes.HandleFunc("/v1/schedules", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "100")
		fmt.Fprint(w, `{"items":[`)
	})
	proxy := httptest.NewServer(routes)
	t.Cleanup(proxy.Close)
	openTab(t, proxy.URL+"/#/schedules", 1440, 900, "light").waitForText("The state of the schedules is unknown")
}

// Navigating, searching and draining work with the keyboard alone.
func TestKeyboard(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	c := newSampleCluster(t)
	c.waitForClaims(11)
	b := openTab(t, c.nodes["fra-1"].url, 1440, 900, "light")
	b.waitForText("1 of 12 resources is unassigned")
	b.press("t")
	b.waitForText("Events j and k")
	b.press("/")
	b.press("trades-btc", kb.Enter)
	b.waitForText("holds it until that node leaves")
	b.press("l")
	b.waitForText("12 resources, problems first")
	b.press("j", "j", kb.Enter) // open the second row
	b.waitFor(`location.hash === '#/resource/http_poll/shipments'`)

	// In a red environment, the user must type the node's name to confirm a drain.
	b.press("/")
	b.press("par-1", kb.Enter)
	b.waitForText(", free capacity ")
	b.waitFor(`document.activeElement.id === 'view'`)
	b.press(kb.Tab, kb.Tab)
	b.waitFor(`document.activeElement.textContent === 'Drain…'`)
	b.press(kb.Enter)
	b.waitForText("This is production. Type par-1 to confirm")
	b.saveScreenshot("drain")
	b.checkAccessibility()
	b.press("new disk", kb.Enter)
	b.waitFor(`document.querySelector('dialog').open && document.activeElement.name === 'typed'`)
	b.press("par-2", kb.Enter)
	b.waitFor(`document.querySelector('dialog').open && !document.activeElement.validity.valid`)
	b.press(kb.Backspace, "1", kb.Enter)
	b.waitForText("Drained. Safe to shut down.")
	b.waitForText("draining: new disk")
	b.saveScreenshot("drained")
	b.checkAccessibility()
}

// User input is never rendered as markup.
func TestMarkupStaysText(t *testing.T) {
	t.Parallel()
	const evil = `<img src=x onerror=document.title=\"taken\"><script>document.title=\"taken\"</script>{{.}}`
	c := newTestCluster(t)
	n := c.start(drm.Options{ID: "a", Zone: strings.ReplaceAll(evil, `\"`, `'`), Environment: "<b>staging</b>=purple", Labels: map[string]string{"l": "<i>x</i>"}})
	c.put(map[string]string{
		"webhook/ill":       `{"fails":"` + strings.ReplaceAll(evil, `\"`, "'") + `","<u>":"` + evil + `"}`,
		"websocket/nowhere": `{"requires":{"zone":"` + evil + `"}}`,
		"websocket/bad":     evil,
	})
	c.waitForClaims(1)
	b := openTab(t, n.url, 1440, 900, "light")
	b.waitForText("2 of 3 resources are unassigned, 1 is troubled")
	for _, at := range []string{"#/board", "#/timeline", "#/list", "#/list?<img src=x onerror=alert(1)>", "#/resource/webhook/ill", "#/resource/websocket/nowhere", "#/resource/<script>/<b>", "#/node/a", "#/node/<b>", "#/timeline/<b>"} {
		evaluate[any](b, fmt.Sprintf("location.hash = %q", at))
		b.waitFor(fmt.Sprintf("document.querySelector('main').dataset.view === %q", strings.FieldsFunc(at, func(r rune) bool { return r == '#' || r == '/' || r == '?' })[0]))
		if made := evaluate[int](b, `document.querySelectorAll('main img, main script, main i:not([class]), main u, header img, header i').length`); made > 0 {
			t.Errorf("at %s, %d elements were made of text", at, made)
		}
	}
	evaluate[any](b, `location.hash = '#/resource/webhook/ill'`)
	b.waitForText("onerror=document.title='taken'>")
	if title := evaluate[string](b, "document.title"); title != "(2) ill · <b>staging</b> · drm" {
		t.Errorf("the title is %q", title)
	}
}

// The board renders 10,000 resources, and a click on a cell opens its resource.
func TestTenThousand(t *testing.T) {
	long.SkipUnlessLong(t)
	// Not parallel: on a busy machine, the shared etcd would respond too slowly for the other tests.
	c, specs := newTestCluster(t), map[string]string{}
	for i := range 12 {
		c.start(drm.Options{ID: fmt.Sprintf("%s-%d", []string{"fra", "ams", "par"}[i%3], i/3+1), Zone: []string{"fra", "ams", "par"}[i%3], Environment: "production=red"})
	}
	for i := range 10_000 {
		specs[fmt.Sprintf("%s/feed-%05d", kinds[i%len(kinds)], i)] = `{}`
	}
	c.put(specs)
	c.waitForClaims(10_000)
	b := openTab(t, c.nodes["fra-1"].url, 1440, 1100, "light")
	b.waitForText("All 10,000 resources are assigned.")
	b.saveScreenshot("many")
	took := evaluate[float64](b, `(async () => {
		const all = [];
		for (let i = 0; i < 9; i++) {
			const began = performance.now();
			dispatchEvent(new Event('resize'));
			await new Promise(requestAnimationFrame);
			all.push(performance.now() - began);
			await new Promise(r => setTimeout(r, 50));
		}
		return all.sort((a, b) => a - b)[4];
	})()`)
	t.Logf("10,000 resources are drawn in %.0f ms", took)

	// A cell has a tooltip and links to its resource.
	at := evaluate[[]float64](b, `(() => { const r = document.querySelector('.field canvas').getBoundingClientRect(); return [r.x + 30, r.y + 30]; })()`)
	for tip := false; !tip; { // a resource that moves meanwhile hides the tooltip
		b.do(chromedp.MouseEvent(input.DispatchMouseEventTypeMouseMoved, at[0], at[1]))
		tip = evaluate[bool](b, `!document.querySelector('#tip').hidden && document.querySelector('#tip').textContent.includes('/feed-')`)
	}
	b.do(chromedp.MouseClickXY(at[0], at[1]))
	b.waitFor(`location.hash.startsWith('#/resource/') && location.hash.includes('feed-')`)
	b.waitForText("holds it until that node leaves")
}

// When the serving node stops responding, the page shows a warning and fails over to another node.
func TestServingNodeGone(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	c := newSampleCluster(t)
	c.waitForClaims(11)
	b := openTab(t, c.nodes["ams-1"].url+"#/timeline", 1440, 900, "light")
	b.waitForText("served by ams-1")
	if err := c.nodes["ams-1"].server.Close(); err != nil {
		t.Fatal(err)
	}
	b.waitForText("No updates for")
	b.waitForText("ams-1 stopped responding. Switched to ")
	b.waitFor(`location.hash === '#/timeline' && document.documentElement.dataset.node !== 'ams-1' && document.querySelector('#pause').textContent === 'live'`)
	b.saveScreenshot("moved")
}

// The view of a resource that the board doesn't list caches its response like any other.
func TestMissingResourceIsNotRequestedInALoop(t *testing.T) {
	t.Parallel()
	b := openTab(t, newTestCluster(t).start(drm.Options{ID: "a"}).url+"#/resource/websocket/missing", 1200, 900, "light")
	b.waitForText("Resource websocket/missing not found.")
	const requests = `performance.getEntriesByType('resource').filter(r => r.name.endsWith('/websocket/missing'))`
	b.waitFor(requests + `.length >= 2`)
	if interval := evaluate[float64](b, requests+`[1].startTime - `+requests+`[0].startTime`); interval < 4000 {
		t.Errorf("the request was repeated after %.0f ms; want 5 s", interval)
	}
}

// At a past time, only a resource that had no holder then shows the reason for that, as during a failover's gap.
func TestPastReasonIsOnlyForUnassignedResources(t *testing.T) {
	t.Parallel()
	b := openTab(t, newTestCluster(t).start(drm.Options{ID: "a"}).url, 1200, 900, "light")
	got := evaluate[string](b, `import('./rewind.js').then(({rewindCluster}) => {
		const resources = new Map(['held', 'released', 'moving'].map(key => [key, {key}]));
		const moves = [
			{key: 'released', at: 2, from: 'a', epoch: '10'}, {key: 'moving', at: 5, gap: 3, from: 'a', to: 'b', epoch: '11'},
			...[...resources.keys()].map(key => ({key, at: 1, to: 'a', epoch: '9'})),
		];
		const past = rewindCluster({nodes: [], resources, history: [{type: 'put', at: 1, moves}]}, 3);
		return [...past.resources.values()].map(r => r.key + ': ' + (r.detail ?? '')).join('; ');
	})`)
	if want := "held: ; released: no node held it; moving: no node held it"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The sentence about an outage counts as restarted only the resources that run again.
func TestOutageSentenceCountsRestarts(t *testing.T) {
	t.Parallel()
	b := openTab(t, newTestCluster(t).start(drm.Options{ID: "a"}).url, 1200, 900, "light")
	for outcome, want := range map[string]string{
		"unassigned: 3":                         "3 resources stopped.",
		"moved: 1, restarted: 2":                "3 resources stopped, and restarted within 20 ms.",
		"moved: 1, restarted: 1, unassigned: 1": "3 resources stopped, and 2 of them restarted within 20 ms.",
	} {
		got := evaluate[string](b, `import('./summary.js').then(({describeEvent}) => describeEvent({
			type: 'etcd_outage', at: 1000, until: 6000, gap: {most: 20}, moves: [],
			outcome: {moved: 0, restarted: 0, unassigned: 0, `+outcome+`},
		}).join(''))`)
		if !strings.HasSuffix(got, ": "+want) {
			t.Errorf("%s: got %q, want it to end with %q", outcome, got, want)
		}
	}
}

// The chart gives a node the resources of an interrupted failover when they arrive, and not all with the first.
func TestChartSplitsAnInterruptedFailover(t *testing.T) {
	t.Parallel()
	b := openTab(t, newTestCluster(t).start(drm.Options{ID: "a"}).url, 1200, 900, "light")
	got := evaluate[string](b, `import('./views/charts.js').then(({splitEvent}) => splitEvent({
		type: 'lost', node: 'a', at: 1000, flows: [{from: 'a', to: 'b', count: 3}],
		moves: [15000, 1010, 1020].map(at => ({from: 'a', to: 'b', at})),
	}).flatMap(step => step.flows.filter(flow => flow.to).map(flow => flow.count + ' at ' + step.at)).join(', '))`)
	if want := "2 at 1000, 1 at 15000"; got != want {
		t.Errorf("got the arrivals %q, want %q", got, want)
	}
}
