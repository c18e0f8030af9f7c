//go:build e2e

package page

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// drm dev prints its page's address first. After a button on the page kills a worker, the page reports the same
// failover that the demo feed observes.
func TestWorkerKilled(t *testing.T) {
	t.Parallel()
	program, err := fleet.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	dev := exec.Command(program, "dev", "--demo", "--listen", "127.0.0.1:0", "--etcd-listen", "127.0.0.1:0")
	dev.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
	dev.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	output, out := io.Pipe()
	dev.Stdout, dev.Stderr = out, out
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = dev.Process.Signal(os.Interrupt)
		go func() { _, _ = io.Copy(io.Discard, output) }()
		_ = dev.Wait()
	})
	lines := bufio.NewScanner(output)
	until := func(pattern string) []string {
		t.Helper()
		for wanted := regexp.MustCompile(pattern); lines.Scan(); {
			if found := wanted.FindStringSubmatch(lines.Text()); found != nil {
				return found
			}
		}
		t.Fatalf("drm dev ended without saying %s", pattern)
		return nil
	}
	if !lines.Scan() {
		t.Fatal("drm dev says nothing")
	}
	address := regexp.MustCompile(`http://\S+`).FindString(lines.Text())
	if address == "" {
		t.Fatalf("drm dev doesn't begin with an address, but with %q", lines.Text())
	}
	until(`12 of 12 websockets open`)

	b := openTab(t, address, 1200, 750, "light")
	b.waitForText("All 12 resources are assigned.")
	// Prefer a node that doesn't serve the page. On a busy machine, the serving node may hold all resources.
	node := evaluate[string](b, `Object.entries(Object.groupBy(document.querySelectorAll('.cell'), c => c.dataset.at))
		.sort((a, b) => (a[0] === document.documentElement.dataset.node) - (b[0] === document.documentElement.dataset.node) || b[1].length - a[1].length)[0][0]`)
	began := time.Now()
	evaluate[any](b, `document.querySelector('#kill [data-node=`+node+`]').click()`)
	b.waitForText(node + " died") // if the serving node was killed, the page fails over first
	seen := time.Since(began)
	feed := until(`ALL (\d+) WEBSOCKETS OF ` + node + ` ARE OPEN ELSEWHERE; the slowest was down for (\d+) ms`)
	b.waitFor(`/: ` + feed[1] + ` resources? failed over/.test(document.body.innerText)`)
	t.Logf("seen after %v: %s; the feed: the slowest was down for %s ms", seen, evaluate[string](b, "document.querySelector('.headline p').textContent"), feed[2])
	b.saveScreenshot("board")
}
