//go:build e2e

package page

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// deadLetters is the webhook shop on a node with an access file. Its receiver rejects events at first.
type deadLetters struct {
	*testCluster
	shell   shell
	shop    *shop
	address string
}

// newDeadLetters starts the node, and publishes events with the given ids.
func newDeadLetters(t *testing.T, ids ...string) *deadLetters {
	t.Helper()
	long.SkipUnlessLong(t)
	c := newTestCluster(t)
	d := &deadLetters{testCluster: c, shell: newShell(t, c), shop: newShop(t)}
	_, d.address = c.startAuthenticatedNode()
	c.put(map[string]string{"webhook/shop": fmt.Sprintf(`{"url":%q,"topics":["orders"],"start":"oldest","delivery":"once","breaker":{"failures":0}}`, d.shop.URL)})
	d.publish(ids...)
	return d
}

func (d *deadLetters) publish(ids ...string) {
	d.t.Helper()
	for _, id := range ids {
		d.shell.run("drm publish orders --data 1 --id "+id, "")
	}
}

// openAsOperator opens the webhook's view in a new browser, and waits until it shows text.
func (d *deadLetters) openAsOperator(text string) *tab {
	d.t.Helper()
	b := openTab(d.t, "http://"+d.address+"/", 1200, 900, "light")
	b.answerPrompts(password)
	b.do(chromedp.Navigate("http://" + d.address + "/?sign-in"))
	b.waitFor(`document.documentElement.dataset.may.includes('operate') && !document.querySelector('.before')`)
	evaluate[any](b, `location.hash = '#/resource/webhook/shop'`)
	b.waitForText(text)
	return b
}

// openSettleDialog presses the button for a verb whose selection contains choice, and returns the offered command.
func (b *tab) openSettleDialog(verb, choice string) (command string) {
	b.t.Helper()
	button := fmt.Sprintf(`document.querySelector('[data-what=%s][data-choice*=%s]')`, verb, choice)
	b.waitFor(button)
	evaluate[any](b, button+".click()")
	b.waitFor(`document.querySelector('dialog[open] [value=yes]')`)
	return evaluate[string](b, `document.querySelector('dialog code').textContent`)
}

func (b *tab) confirmSettleDialog() {
	b.t.Helper()
	evaluate[any](b, `document.querySelector('dialog [value=yes]').click()`)
}

// "Drop all 2" and the command in its dialog leave the events alone that die while the dialog is open.
func TestDropAllDropsWhatWasConfirmed(t *testing.T) {
	t.Parallel()
	d := newDeadLetters(t, "a1", "a2")
	b := d.openAsOperator("Drop all 2")
	b.openSettleDialog("drop", "all")
	b.waitForText("Drop 2 events")
	d.publish("b1", "b2", "b3")
	d.waitForDead(5)
	b.confirmSettleDialog()
	b.waitFor(`!document.querySelector('[data-choice*=a1]')`)
	d.shell.run("drm deliveries webhook/shop", " 3 dead")

	b.waitForText("Drop all 3")
	command := b.openSettleDialog("drop", "all")
	d.publish("c1")
	d.waitForDead(4)
	d.shell.run(command, "3 events dropped")
}

// waitForDead waits until the webhook has n dead letters.
func (d *deadLetters) waitForDead(n int) {
	d.t.Helper()
	wait.Until(d.t, fmt.Sprint(n, " dead letters"), func() bool {
		return strings.Contains(d.shell.run("drm deliveries webhook/shop", ""), fmt.Sprintf(" %d dead", n))
	})
}

// The second of two operators hears that the event was delivered, on the page and from its command.
func TestSecondReplayIsRefused(t *testing.T) {
	t.Parallel()
	d := newDeadLetters(t, "order")
	first, second := d.openAsOperator("Dead letters"), d.openAsOperator("Dead letters")
	first.openSettleDialog("replay", "order")
	command := second.openSettleDialog("replay", "order")
	d.shop.accepting.Store(true)
	first.confirmSettleDialog()
	first.waitForText("No events need attention.")
	second.confirmSettleDialog()
	second.waitForText("it was delivered")
	d.shell.run("! "+command, "it was delivered")
	if got := d.shop.receivedIDs(); got != "order" {
		t.Errorf("the receiver has got %q; want the event once", got)
	}
	d.shell.run(command+" --again", "1 event to be sent now")
}

// A paused webhook refuses Replay and Drop with the reason, and nothing happens when it is resumed.
func TestPausedWebhookRefusesReplayAndDrop(t *testing.T) {
	t.Parallel()
	d := newDeadLetters(t, "first", "second")
	b := d.openAsOperator("Drop all 2")
	d.shop.accepting.Store(true)
	d.shell.run("drm pause webhook/shop", "paused")
	for _, verb := range []string{"replay", "replay", "drop"} {
		b.openSettleDialog(verb, "first")
		b.confirmSettleDialog()
		b.waitFor(`/Nothing was requested: .*paused/.test(document.querySelector('dialog[open]').innerText)`)
		evaluate[any](b, `document.querySelector('dialog button').click()`)
	}
	d.shell.run("drm resume webhook/shop", "")
	d.shell.run("drm drop webhook/shop second", "1 event dropped") // the holder answers requests in their order
	d.shell.run("drm deliveries webhook/shop first", "dead")
	if got := d.shop.receivedIDs(); got != "" {
		t.Errorf("the receiver has got %q; want nothing", got)
	}
}
