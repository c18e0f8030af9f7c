package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

func TestNextHolderContinuesAtTheCursor(t *testing.T) {
	t.Chdir(t.TempDir())
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		var out strings.Builder
		handle := func(n *drm.Node) { n.Handle("file", drm.Typed(service{out: &out}.followFile)) }
		write := func(text string) {
			if err := os.WriteFile("orders.log", []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute) // simulated, so it takes no time
		}
		c.Start("a", handle)
		c.Start("b", handle)
		c.Put("file", "orders", `{"path": "orders.log"}`)
		write("one\n")
		c.Await("file", "orders").Kill()
		write("one\ntwo\n")
		c.Await("file", "orders").Drain()
		if got := out.String(); got != "one\ntwo\n" {
			t.Errorf("got %q, want each line once", got)
		}
	})
}
