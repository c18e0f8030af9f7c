//go:build e2e

package page

import (
	"net/http"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/recorder"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// newOutage returns an etcd that the test may stop, with two resources in it, and a fleet without nodes.
func newOutage(t *testing.T) (*etcdtest.Server, *fleet.Fleet) {
	t.Helper()
	program, err := fleet.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	feed, err := recorder.Start("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(feed.Close)
	etcd := etcdtest.Start(t)
	nodes, err := fleet.New(fleet.Config{
		Program: program, Dir: t.TempDir(), Client: etcdtest.Client(t, etcd.Endpoints()), Prefix: "/drm/", Flags: []string{"--wait-for-etcd=forever", "--ttl=20s"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nodes.Close)
	for _, id := range []string{"one", "two"} {
		if err := nodes.Put(t.Context(), "resources/websocket/"+id, `{"url":"`+feed.URL(id)+`"}`); err != nil {
			t.Fatal(err)
		}
	}
	return etcd, nodes
}

// waitForOutage waits for the outage headline, and checks that the rest of the page doesn't claim that resources run.
func (b *tab) waitForOutage() {
	b.t.Helper()
	b.waitFor(`/^No contact with etcd since .*this node has stopped all its resources/.test(document.querySelector('h1').innerText)`)
	b.waitForText("etcdctl endpoint health")
	b.waitFor(`document.querySelector('#pause').innerText == 'no etcd' && !/(are|is) (un)?assigned|healthy \d/.test(document.body.innerText)`)
	b.checkAccessibility()
}

func TestEtcdStopsWhileThePageIsOpen(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd, nodes := newOutage(t)
	a, err := nodes.Start(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	b := openTab(t, "http://"+a.Address+"/", 1200, 900, "light")
	b.waitForText("All 2 resources are assigned")
	b.waitForText("when the history begins")

	etcd.Stop()
	b.waitForOutage()
	b.saveScreenshot("outage")
	second := openTab(t, "http://"+a.Address+"/#/list", 1200, 900, "dark")
	second.waitForOutage()
	second.waitForText("websocket/one")
	second.saveScreenshot("outage-list")

	etcd.Start(t)
	b.waitForText("All 2 resources are assigned")
	b.waitFor(`/etcd was unreachable for .*2 resources stopped, and restarted within \d+ (s|min)/.test(document.body.innerText)`)
	b.saveScreenshot("after-outage")
}

func TestThePageOfANodeThatStartsWithoutEtcd(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd, nodes := newOutage(t)
	etcd.Stop()
	address := ports.Take(t, "127.0.0.1")
	if _, err := nodes.Launch("a", "--listen="+address); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, "/livez answers without etcd", func() bool { return isAlive(address) })
	b := openTab(t, "http://"+address+"/", 1200, 900, "light")
	b.waitForOutage()
	b.saveScreenshot("start-without-etcd")
	etcd.Start(t)
	b.waitForText("All 2 resources are assigned")
}

func isAlive(address string) bool {
	answer, err := http.Get("http://" + address + "/livez")
	return err == nil && answer.Body.Close() == nil && answer.StatusCode == http.StatusOK
}
