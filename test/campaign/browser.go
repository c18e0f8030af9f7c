//go:build linux && e2e

package campaign

import (
	"context"
	"os/exec"
	"syscall"

	"github.com/chromedp/chromedp"

	"github.com/drm-cluster/drm/internal/testing/browser"
)

func hasBrowser() bool { return browser.Find() != "" }

// openTab starts a browser until the test ends, and returns the context of a tab that has loaded url.
func (c *campaign) openTab(url string) context.Context {
	tab := browser.Start(c.t, func(any) {}, chromedp.ModifyCmdFunc(lowerPriority))
	c.must(chromedp.Do(tab, chromedp.EmulateViewport(1400, 900), chromedp.Navigate(url)))
	return tab
}

// evaluate returns the result of a script in tab.
func evaluate[T any](tab context.Context, script string) (T, error) {
	return browser.Evaluate[T](tab, script)
}

// lowerPriority makes the browser yield to the nodes, which are fenced if they get too little CPU time.
func lowerPriority(cmd *exec.Cmd) {
	nice := exec.Command("nice", append([]string{"-n", "19", cmd.Path}, cmd.Args[1:]...)...)
	cmd.Path, cmd.Args, cmd.SysProcAttr = nice.Path, nice.Args, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
