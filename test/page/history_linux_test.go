//go:build e2e

package page

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/recorder"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// show opens a view of the page, such as #/timeline.
func (b *tab) show(fragment string) {
	b.t.Helper()
	evaluate[string](b, fmt.Sprintf("location.hash = %q", fragment))
}

// A node is killed with its supervisor and restarted, while one of its resources gets 401 and the sink of another 503.
func TestHistoryOfACrashIsTrue(t *testing.T) {
	t.Parallel()
	_, nodes := newOutage(t)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(map[string]int{"/list": http.StatusUnauthorized, "/sink": http.StatusServiceUnavailable}[r.URL.Path])
	}))
	t.Cleanup(provider.Close)
	feed, err := recorder.Start("127.0.0.1")
	must(nil, err)
	t.Cleanup(feed.Close)
	must(nil, nodes.PutAll(t.Context(), map[string]string{
		"cordons/a":                   "it serves the page",
		"resources/http_poll/auth":    `{"url": "` + provider.URL + `/list", "interval": "1s"}`,
		"resources/websocket/blocked": `{"url": "` + feed.URL("blocked") + `", "sink": {"type": "http", "url": "` + provider.URL + `/sink"}}`,
	}))
	a, err := nodes.Start(t.Context(), "a")
	must(nil, err)
	holder, err := nodes.Start(t.Context(), "b")
	must(nil, err)

	b := openTab(t, "http://"+a.Address+"/#/timeline", 1440, 900, "light")
	sendUntil := func(text string) { // the feed gets only what is sent once it has connected
		t.Helper()
		wait.Until(t, "the page shows "+text, func() bool {
			feed.Send(`{"n": 1}`)
			return strings.Contains(evaluate[string](b, `document.body.innerText`), text)
		})
	}
	sendUntil("503 Service Unavailable")
	b.waitForText("401 Unauthorized")

	must(nil, nodes.Put(t.Context(), "cordons/b", "it gets nothing back"))
	must(nil, nodes.Delete(t.Context(), "cordons/a"))
	holder.KillBoth()
	must(nodes.Start(t.Context(), "b"))
	b.show("#/resource/websocket/blocked")
	b.waitForText("No message has been sent since the sink failed")
	sendUntil("sink blocked")
	b.show("#/board")
	b.waitFor(`/from b, gap ≤ \d/.test(document.querySelector('.cell[data-key="websocket/one"]').innerText)`)
	b.show("#/node/a")
	b.waitFor(`/b, gap ≤ \d/.test(document.querySelector('tr[data-key="websocket/one"]').innerText)`)
	b.show("#/resource/http_poll/auth")
	b.click("[data-do=retry]")
	b.show("#/timeline")
	b.waitForText("http_poll/auth was retried.")
	if text := evaluate[string](b, `document.body.innerText`); strings.Contains(text, "recovered") {
		t.Errorf("nothing has recovered, but the timeline says:\n%s", text)
	}
}

func TestDowntimeIsRoundedUp(t *testing.T) {
	t.Parallel()
	b := openTab(t, newTestCluster(t).start(drm.Options{ID: "a"}).url, 1200, 900, "light")
	for ms, want := range map[int]string{
		20: "20 ms", 5610: "5.7 s", 10_400: "11 s", 59_001: "1 min", 104_200: "1 min 45 s", 3_601_000: "1 h 1 min", 90_000_000: "2 d",
	} {
		got := evaluate[string](b, fmt.Sprintf(`import('./summary.js').then(({describeEvent}) => describeEvent({
			type: 'lost', gap: {most: %d}, moves: [], outcome: {moved: 2, restarted: 0, unassigned: 0},
		}).join(''))`, ms))
		if !strings.HasSuffix(got, " within "+want+".") {
			t.Errorf("%d ms: got %q, want it to end with within %s", ms, got, want)
		}
	}
}

// The board of a past time has the nodes and resources of that time, whatever has happened since.
func TestBoardAtAPastTime(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	a := c.start(drm.Options{ID: "a"})
	c.put(map[string]string{
		"redis/paused": `{"paused":true}`, "redis/resumed": `{"paused":true}`, "redis/to-pause": `{}`, "redis/edited": `{}`,
		"redis/removed": `{}`, "redis/broken": `{"fails":"refused"}`, "redis/to-break": `{}`,
	})
	b := openTab(t, a.url, 1440, 900, "light")
	b.waitForText("All 5 resources are assigned, 1 is troubled")
	then := evaluate[int64](b, `import('./state.js').then(({live}) => new Promise(resolve => setInterval(() => {
		if (live.history.some(event => event.type === 'trouble')) resolve(Date.now());
	}, 20)))`)

	c.start(drm.Options{ID: "late"})
	c.put(map[string]string{
		"redis/resumed": `{}`, "redis/to-pause": `{"paused":true}`, "redis/edited": `{"a":1}`, "redis/new": `{}`,
		"redis/broken": `{}`, "redis/to-break": `{"fails":"reset"}`,
	})
	if _, err := c.etcd.Delete(t.Context(), c.prefix+"resources/redis/removed"); err != nil {
		t.Fatal(err)
	}
	b.show("#/timeline")
	for _, sentence := range []string{"redis/broken recovered", "redis/to-break became troubled", "redis/removed was removed", "redis/to-pause was paused"} {
		b.waitForText(sentence)
	}

	got := evaluate[string](b, fmt.Sprintf(`import('./state.js').then(async ({rewindTo, state}) => {
		await rewindTo(%d);
		const nodes = state.cluster.nodes.map(({id, state}) => id + ' ' + state);
		const resources = [...state.cluster.resources.values()].map(({id, phase, error}) => [id, phase, error ?? ''].join(' ').trim());
		return [...nodes, ...resources.sort()].join(', ');
	})`, then))
	want := "a ready, late gone, broken troubled refused, edited running, paused paused, removed running, resumed paused, " +
		"to-break running, to-pause running"
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	b.show("#/board")
	b.waitFor(`/^At [\d:]+, all 5 resources were assigned, 1 was troubled/.test(document.querySelector('h1').innerText)`)
	b.saveScreenshot("past-board")
	b.show("#/resource/redis/broken")
	b.waitForText("Refused")
	b.saveScreenshot("past-resource")
	if text := evaluate[string](b, `document.querySelector('main').innerText`); evaluate[bool](b, `!!document.querySelector('main button')`) ||
		strings.Contains(text, "Why it is on") || strings.Contains(text, "Spec") || strings.Contains(text, "now") {
		t.Errorf("the view of a past time has a button, or something of the present:\n%s", text)
	}
}
