//go:build e2e

package page

import (
	"fmt"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// rarely is an expression that is not due during a test, so that a job runs only when it is triggered.
const rarely = "0 0 29 2 *"

// waitForSchedule waits until condition is true of s, the API's report of a schedule.
func (b *tab) waitForSchedule(name, condition string) {
	b.t.Helper()
	b.waitFor(fmt.Sprintf(`(() => {
		const request = new XMLHttpRequest();
		request.open('GET', 'v1/schedules/%s', false);
		request.send();
		const s = JSON.parse(request.responseText);
		return %s;
	})()`, name, condition))
}

// confirm presses the button of an action, and confirms its dialog, which must show command.
func (b *tab) confirm(action, command string) {
	b.t.Helper()
	b.click("[data-do=" + action + "]")
	b.waitFor(fmt.Sprintf(`document.querySelector('dialog[open] code').textContent === %q`, command))
	b.click("dialog[open] [value=yes]")
}

// checkScreens checks the current view in both themes, on a desktop and on a phone.
func (b *tab) checkScreens(name string) {
	b.t.Helper()
	for _, screen := range []struct {
		name, scheme string
		width        int64
	}{{"phone", "light", 360}, {"dark", "dark", 1440}, {"light", "light", 1440}} {
		b.do(chromedp.EmulateViewport(screen.width, 900))
		b.must(chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: screen.scheme}},
		}))
		b.saveScreenshot(name + "-" + screen.name)
		b.checkAccessibility()
		if over := evaluate[int](b, "document.documentElement.scrollWidth - innerWidth"); over > 0 {
			b.t.Errorf("%s is %d pixels wider than the screen %s", name, over, screen.name)
		}
	}
}

// A job that fails shows in the cluster's health, and its schedule can be run, paused, resumed and removed.
func TestSchedules(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	b, sh := openTab(t, c.start(drm.Options{ID: "a"}).url+"#/schedules", 1440, 900, "light"), newShell(t, c)
	b.waitForText("There are no schedules yet.")
	b.press("b")
	b.waitFor(`document.querySelector('h1').innerText === 'There are no resources yet.' && !document.body.innerText.includes('chedule')`)

	b.press("s")
	stop := sh.start(fmt.Sprintf(`drm exec backup --node db-1 --ttl 1m --cron %q -- sh -c 'exit 3'`, rarely))
	b.waitForText("db-1")
	b.click(`tbody a`)
	b.waitForText("No run yet.")
	b.waitForText("29 Feb")
	b.confirm("triggerSchedule", "drm trigger schedule/backup")
	b.waitFor(`/^triggered\tdb-1\t.*\d\d:\d\d:\d\d\t.* m?s\t3\tfailed/.test(document.querySelector('tbody tr').innerText)`)
	b.waitFor(`document.querySelector('.ail').innerText.startsWith('The run of ') && document.querySelector('.runs .mark.trouble')`)
	evaluate[any](b, `document.querySelector('[data-do=removeSchedule]').focus()`)
	b.press(kb.Tab) // to the first bar
	b.waitFor(`/ on db-1, .*, exit code 3, failed/.test(document.activeElement.querySelector('span').innerText)`)
	b.checkScreens("failed-schedule")

	b.press("b")
	b.waitForText("There are no resources yet. 1 schedule is troubled.")
	b.saveScreenshot("board-with-schedule")
	if !evaluate[bool](b, `fetch('./', {headers: {Accept: 'text/html'}}).then(r => r.text()).then(html => html.includes('1 schedule is troubled.'))`) {
		t.Error("the page without JavaScript doesn't count the troubled schedule")
	}
	b.click(`.todo a[href="#/schedule/backup"]`)
	b.confirm("pauseSchedule", "drm pause schedule/backup")
	b.waitFor(`document.querySelector('.state').innerText === 'paused'`)
	b.click("[data-do=resumeSchedule]")
	b.waitFor(`document.querySelector('.state').innerText === 'troubled'`)

	b.confirm("removeSchedule", "drm remove schedule/backup")
	b.waitForText("Can't remove schedule backup: it would come back from its processes on db-1")
	b.click("dialog[open] button")
	stop()
	b.waitForText("no process has the schedule")
	b.confirm("removeSchedule", "drm remove schedule/backup")
	b.waitForText("There are no schedules yet.")
}

// Times without a run have a place in the chart, a reader gets commands, and an old report is not shown as current.
func TestSchedulesOfAReader(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	c := newTestCluster(t)
	_, at := c.startAuthenticatedNode()
	b, sh := openTab(t, "http://"+at+"/#/schedule/sync", 1440, 900, "light"), newShell(t, c)
	b.waitForText("Schedule sync not found.")
	stop := sh.start(`drm exec sync --node app-1 --ttl 1m --cron '@every 1s' -- true`)
	b.waitFor(`document.querySelector('.runs .well')`)
	sh.run("drm pause schedule/sync", "is paused")
	b.waitForText("drm resume schedule/sync")
	stop() // later runs would push the pause out of the history
	paused := evaluate[int64](b, `Date.now()`)
	b.waitFor(fmt.Sprintf(`Date.now() > %d + 1000`, paused)) // a time has passed during the pause
	sh.run("drm resume schedule/sync", "is resumed")
	b.waitFor(`document.querySelector('.runs .paused .unmeasured') && /\t–\t–\t–\tpaused/.test(document.body.innerText)`)
	if buttons := evaluate[int](b, `document.querySelectorAll('main button').length`); buttons > 0 {
		t.Errorf("a reader has %d buttons; want none", buttons)
	}
	b.press("s")
	b.waitFor(`document.querySelector('.runs.brief .paused')`)
	b.checkScreens("schedules")

	block := func(patterns ...*network.BlockPattern) {
		b.must(chromedp.Call(b.ctx, network.SetBlockedURLs, network.SetBlockedURLsParams{URLPatterns: patterns}))
	}
	block(&network.BlockPattern{URLPattern: "http://" + at + "/v1/schedules", Block: true})
	b.waitFor(`document.body.innerText.includes('schedules is unknown: Failed to fetch') && !document.querySelector('.runs')`)
	b.press("b")
	b.waitFor(`document.querySelector('.board') && document.body.innerText.includes('The state of the schedules is unknown')`)
	block()
	b.press("s")
	b.waitFor(`document.querySelector('.runs') && !document.body.innerText.includes('is unknown')`)
}
