//go:build e2e

package page

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/page"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// shell runs command lines as if a user had pasted them.
type shell struct {
	t   *testing.T
	env []string
}

func newShell(t *testing.T, c *testCluster) shell {
	t.Helper()
	program, err := fleet.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	path := "PATH=" + filepath.Dir(program) + ":" + os.Getenv("PATH")
	return shell{t, append(os.Environ(), path, "DRM_PREFIX="+c.prefix, "VISUAL=sed -i s/none/still-none/")}
}

// run returns what a command line prints, and fails unless it succeeds and prints want.
func (s shell) run(line, want string) string {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), "sh", "-ec", line)
	cmd.Env = s.env
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), want) {
		s.t.Errorf("%s: %v; want %q in:\n%s", line, err, want, out)
	}
	return string(out)
}

// start runs a command in the background until stop is called or the test ends.
func (s shell) start(line string) (stop func()) {
	s.t.Helper()
	ctx, cancel := context.WithCancel(s.t.Context())
	cmd := exec.CommandContext(ctx, "sh", "-c", "exec "+line)
	cmd.Env, cmd.WaitDelay = s.env, timeout
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		cancel()
		_ = cmd.Wait() // it reports the cancellation
	})
	s.t.Cleanup(stop)
	return stop
}

// Every command that the page offers for copying works.
func TestOfferedCommands(t *testing.T) {
	long.SkipUnlessLong(t)
	c := newTestCluster(t)
	spare := c.start(drm.Options{ID: "spare", Capacity: new(int64(0))})
	b, sh := openTab(t, spare.url, 1200, 900, "light"), newShell(t, c)
	for _, name := range page.Files {
		script := evaluate[string](b, fmt.Sprintf(`fetch(%q).then(r => r.text())`, name))
		if name != "commands.js" && regexp.MustCompile("[`'\"]drm [a-z$]").MatchString(script) {
			t.Errorf("%s has a command of its own; move it to commands.js, and run it here", name)
		}
	}
	untested := evaluate[[]string](b, `import('./commands.js').then(cli => Object.keys(cli).filter(name => name !== 'startSchedule'))`)
	offered := func(call, want string) {
		t.Helper()
		untested = slices.DeleteFunc(untested, func(name string) bool { return strings.HasPrefix(call, name+"(") })
		sh.run(evaluate[string](b, `import('./commands.js').then(cli => cli.`+call+`)`), want)
	}

	// No node has capacity yet, so none connects to the example's address.
	offered(`put()`, "websocket/mine is put")
	sh.run("drm remove websocket/mine", "is removed")

	_, at := c.startAuthenticatedNode()
	shop := newShop(t)
	c.put(map[string]string{
		"webhook/shop": fmt.Sprintf(`{"url":%q,"topics":["orders"],"start":"oldest","retry":{"schedule":["1ms"]}}`, shop.URL),
		"imap/bad":     `{"url":"none"}`,
	})
	for _, id := range []string{"it's first", "second", "third"} {
		sh.run(fmt.Sprintf("drm publish orders --data 1 --id %q", id), "")
	}
	offered(`overview()`, "webhook/shop")
	offered(`history()`, "joined")
	offered(`explain('imap/bad')`, "pending")
	offered(`edit('imap/bad')`, "imap/bad is changed")
	offered(`search('kind:webhook')`, "webhook/shop")
	offered(`pauseResource('imap/bad')`, "imap/bad is paused")
	offered(`resumeResource('imap/bad')`, "imap/bad is resumed")
	offered(`cordon('spare', "it's $(false) old")`, "spare is cordoned")
	sh.run("drm nodes", "it's $(false) old")
	offered(`drain('spare')`, "spare is drained")
	offered(`drain('spare', 'new kernel', true)`, "spare is drained")
	offered(`uncordon('spare')`, "spare is uncordoned")

	// Each dialog shows the command that is equivalent to its button.
	b.answerPrompts(password)
	b.do(chromedp.Navigate("http://" + at + "/?sign-in"))
	b.waitFor(`document.documentElement.dataset.may.includes('operate') && !document.querySelector('.before')`)
	evaluate[any](b, `location.hash = '#/resource/webhook/shop'`)
	b.waitForText("Drop all 3")
	offered(`explain('webhook/shop')`, "3 dead")
	for _, step := range [][2]string{{`[data-choice*=events]`, "1 event dropped"}, {`[data-choice*=all]`, "2 events dropped"}} {
		evaluate[any](b, fmt.Sprintf(`document.querySelector('[data-what=drop]%s').click()`, step[0]))
		b.waitFor(`document.querySelector('dialog').open`)
		sh.run(evaluate[string](b, `document.querySelector('dialog code').textContent`), step[1])
		evaluate[any](b, `document.querySelector('dialog [value=no]').click()`)
	}
	for _, state := range []string{"in_doubt", "dead", "waiting"} {
		offered(fmt.Sprintf(`settle('replay', 'webhook/shop', {all: %q})`, state), "0 events")
	}
	offered(`retry('webhook/shop')`, "webhook/shop is")
	offered(`restart('webhook/shop')`, "webhook/shop is restarted")
	offered(`tail('webhook/shop') + ' || true'`, "authentication required")
	checkScheduleCommands(b, sh, offered)
	if len(untested) > 0 {
		t.Errorf("commands that no test runs: %v", untested)
	}
}

// checkScheduleCommands starts the schedule that the page suggests, and passes the other commands about it to offered.
func checkScheduleCommands(b *tab, sh shell, offered func(call, want string)) {
	b.t.Helper()
	stop := sh.start(evaluate[string](b, `import('./commands.js').then(cli => cli.startSchedule())`))
	b.waitForSchedule("hello", "s.processes.length")
	offered(`schedules()`, "@every 10s")
	offered(`pauseSchedule('hello')`, "schedule/hello is paused")
	offered(`describeSchedule('hello')`, "paused")
	b.waitForSchedule("hello", "s.runs.every(run => run.result !== 'running')")
	offered(`triggerSchedule('hello')`, "schedule/hello is triggered")
	offered(`resumeSchedule('hello')`, "schedule/hello is resumed")
	stop()
	b.waitForSchedule("hello", "!s.processes.length")
	offered(`removeSchedule('hello')`, "schedule/hello is removed")
}

// search returns the sorted names that the page, the node and the command in the footer find for query.
func (b *tab) search(sh shell, query string) (page, node, command []string) {
	b.t.Helper()
	evaluate[any](b, fmt.Sprintf(`location.hash = '#/list?' + encodeURIComponent(%q)`, query))
	b.waitFor(fmt.Sprintf(`document.querySelector('q')?.textContent === %q`, query))
	page = evaluate[[]string](b, `[...document.querySelectorAll('tbody tr')].map(r => r.dataset.key).sort()`)
	node = evaluate[[]string](b, fmt.Sprintf(`fetch('v1/board?q=' + encodeURIComponent(%q)).then(r => r.json()).then(a => a.resources.map(r => r.resource).sort())`, query))
	command = regexp.MustCompile(`(?m)^[a-z_]+/\S+`).FindAllString(sh.run(evaluate[string](b, `document.querySelector('#command').textContent`), ""), -1)
	slices.Sort(command)
	return page, node, command
}

// The page's search, the node's, and the command that the page offers for a search find the same resources.
func TestSearchesAgree(t *testing.T) {
	long.SkipUnlessLong(t)
	c := newSampleCluster(t)
	c.waitForClaims(11)
	b, sh := openTab(t, c.nodes["fra-1"].url, 1200, 900, "light"), newShell(t, c)
	c.put(map[string]string{"imap/old": `{"paused":true}`, "imap/once": `{"finishes":true}`, "imap/unreadable": `{`})
	for query, phase := range map[string]string{"id:once": "done", "id:old": "paused", "id:unreadable": "troubled", "id:shipments": "troubled"} {
		evaluate[any](b, fmt.Sprintf(`location.hash = '#/list?%s'`, query))
		b.waitFor(fmt.Sprintf(`document.querySelector('q')?.textContent === %q && document.querySelector('tbody td')?.textContent.startsWith(%q)`, query, phase))
	}
	queries := []string{
		"kind:web", "kind:redis", "id:trades", "Shop", "node:nobody", "kind:websocket state:Running", "state:done,paused", "phase:pending",
		"state:troubled,-nobody,-over", "state:-running", "troubled", "Paused", "pending us-1", "running", "done", "invalid", "held", "ago",
		"node", "zone", "ams", "nobody", "zone:us-1", "503 service", "it's $(false)", "-x",
	}
	for _, word := range control.StateWords() {
		if word != "failed" && word != "moving" { // these come and go during the test
			queries = append(queries, "state:"+word)
		}
	}
	for _, query := range queries {
		var page, node, command []string
		// A moving resource briefly has no holder, so retry until the results agree.
		for late := time.Now().Add(timeout); time.Now().Before(late); {
			if page, node, command = b.search(sh, query); slices.Equal(page, node) && slices.Equal(page, command) {
				break
			}
		}
		if !slices.Equal(page, node) || !slices.Equal(page, command) {
			t.Fatalf("%s: the page finds %v, the node %v, the command %v", query, page, node, command)
		}
	}
	// The search behind each count of the legend and the summary finds the resources that are counted.
	wrong := evaluate[[]string](b, `Promise.all([import('./search.js'), import('./state.js')]).then(([s, {state}]) => {
		const counted = Object.keys(s.toneLabels).map(tone => [s.toneQueries[tone], r => s.toneOf(r) === tone]);
		return [...counted, [s.failingQuery, s.isFailing]].flatMap(([query, counts]) =>
			[...state.cluster.resources.values()].filter(r => !counts(r) === s.compileQuery(query)(r)).map(r => query + ' ' + r.key));
	})`)
	if len(wrong) > 0 {
		t.Errorf("these searches disagree with their counts about these resources: %q", wrong)
	}
	evaluate[any](b, `location.hash = '#/list?state:runnnig'`)
	b.waitForText("Unknown state “runnnig”")
}
