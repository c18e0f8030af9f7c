//go:build e2e

package page

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/drm-cluster/drm/internal/testing/long"
)

const (
	otherPassword = "a-token-of-someone-else"
	oncallLine    = "oncall read,operate " + password + "\n"
	nodesLine     = "nodes operate a-token-of-the-nodes\n"
)

// openSignedIn opens a view of the node at address, and signs in with password.
func openSignedIn(t *testing.T, address, view string) *tab {
	t.Helper()
	b := newTab(t, 1200, 900, "light")
	b.answerPrompts(password)
	b.do(chromedp.Navigate("http://" + address + "/?sign-in" + view))
	b.waitUntilLive(address)
	return b
}

// waitUntilLive waits until the tab shows current data from the node at address.
func (b *tab) waitUntilLive(address string) {
	b.t.Helper()
	b.waitFor(fmt.Sprintf(`location.host === %q && document.querySelector('main').dataset.view && document.querySelector('#pause').textContent === 'live'`, address))
}

// expectPrompts checks how often the browser has prompted for a password.
func (b *tab) expectPrompts(want int) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.prompts) != want {
		b.t.Errorf("the browser has prompted at %q, want %d prompts", b.prompts, want)
	}
}

// A user who cancels the prompt, or enters a token that can't read, can try again.
func TestSignIn(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t)
	nodes, _ := c.newFleet(oncallLine + "shop publish " + otherPassword + "\n")
	a := c.startProcess(nodes, "a")
	b := newTab(t, 390, 844, "dark")
	b.answerPrompts()
	b.do(chromedp.Navigate("http://" + a.Address + "/"))
	b.waitForText("You need a token to see this page.")
	b.saveScreenshot("refused")
	b.checkAccessibility()

	b.answerPrompts(otherPassword)
	b.do(chromedp.Navigate("http://" + a.Address + "/"))
	b.waitForText("shop lacks the permission read")

	b.answerPrompts(password)
	b.click(`a[href^="?sign-in"]`)
	b.waitUntilLive(a.Address)
	b.waitForText("signed in as oncall")
	b.saveScreenshot("signed-in")
	b.checkAccessibility()
	if page := evaluate[string](b, `location.href + document.documentElement.outerHTML`); strings.Contains(page, password) {
		t.Error("the address or the page has the token")
	}
}

// Once its token is revoked, the page stays at its node, hides its buttons, and offers to sign in again.
func TestRevokedToken(t *testing.T) {
	for name, test := range map[string]struct{ left, want string }{
		"removed":            {"", "the sign-in of oncall is no longer valid"},
		"anonymous may read": {"anonymous read\n", "the sign-in of oncall is no longer valid"},
		"may no longer read": {"oncall publish " + password + "\n", "oncall lacks the permission read"},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "removed" {
				long.SkipUnlessLong(t)
			}
			t.Parallel()
			c := newTestCluster(t)
			nodes, accessFile := c.newFleet(nodesLine + oncallLine)
			a := c.startProcess(nodes, "a")
			c.startProcess(nodes, "b")
			b := openSignedIn(t, a.Address, "#/node/b")
			b.waitFor(`document.querySelector('[data-do=drain]')`)

			writeAccessFile(t, accessFile, nodesLine+test.left+"relief read,operate "+otherPassword+"\n")
			b.waitForText(test.want)
			// The page has tried again by then, without the token that the browser has forgotten.
			b.waitFor(`import('./state.js').then(({live}) => window.triedAfter = live.refusedAt - live.failingSince), window.triedAfter > 5000`)
			b.waitForText(test.want)
			b.saveScreenshot("revoked")
			b.checkAccessibility()
			b.expectPrompts(1)
			if evaluate[bool](b, `!!document.querySelector('[data-do=drain]') || /signed in as|responding/.test(document.body.innerText)`) {
				t.Errorf("want no button, no user and no blame for the node; the page says\n%s", evaluate[string](b, `document.body.innerText`))
			}

			b.answerPrompts(otherPassword)
			b.click(`.outdated a[href^="?sign-in"]`)
			b.waitForText("signed in as relief")
			b.waitUntilLive(a.Address)
			b.waitFor(`document.querySelector('[data-do=drain][data-node=b]')`)
		})
	}
}

// When its node dies, a page with a token warns and recovers. It goes to another node only if the user signs in there.
func TestServingNodeGoneWithAToken(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	c := newTestCluster(t)
	nodes, _ := c.newFleet(nodesLine + oncallLine)
	a, other := c.startProcess(nodes, "a"), c.startProcess(nodes, "b")
	b := openSignedIn(t, a.Address, "#/node/b")
	b.waitFor(`document.querySelector('[data-do=drain]')`)

	a.Worker.Kill()
	b.waitForText("the connection to a is lost")
	b.waitForText("You can also sign in at b")
	b.saveScreenshot("node-gone")
	b.checkAccessibility()
	a.ExitCode()
	a = c.startProcess(nodes, "a", "--listen="+a.Address)
	b.waitUntilLive(a.Address)
	b.expectPrompts(1)

	a.KillBoth()
	b.answerPrompts(password)
	b.click(`.outdated a[href*="?sign-in"]`)
	b.waitUntilLive(other.Address)
	b.waitForText("signed in as oncall")
	b.waitFor(`location.hash === '#/node/b'`)
	b.expectPrompts(2) // the browser has not sent b the token for a
}

// A user without a token loses nothing at another node, so the page switches by itself.
func TestServingNodeGoneForAnonymous(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	c := newTestCluster(t)
	nodes, _ := c.newFleet(nodesLine + oncallLine + "anonymous read\n")
	a, other := c.startProcess(nodes, "a"), c.startProcess(nodes, "b")
	b := openTab(t, "http://"+a.Address+"/#/node/b", 1200, 900, "light")
	b.waitForText("drm drain b")
	a.KillBoth()
	b.waitUntilLive(other.Address)
	b.answerPrompts(password)
	b.click(`header a[href^="?sign-in"]`)
	b.waitForText("signed in as oncall")
	b.waitFor(`document.querySelector('[data-do=drain][data-node=b]')`)
}
