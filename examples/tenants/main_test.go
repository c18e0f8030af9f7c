package main

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/drmtest"
)

// These tests need no etcd, and run in virtual time. TestTenants, in the parent directory, runs the whole program.

// platform runs copies of the service against a provider, and records what they deliver and announce.
type platform struct {
	*provider
	t        *testing.T
	cluster  *drmtest.Cluster
	panicsAt string // the tenant whose events make the callback panic

	mu        sync.Mutex
	events    map[string][]int
	announced map[string][]health
}

func runPlatform(t *testing.T, test func(*testing.T, *platform)) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		test(t, &platform{provider: startProvider(t), t: t, cluster: c, events: map[string][]int{}, announced: map[string][]health{}})
	})
}

func (p *platform) startNode(id string) *drmtest.Node {
	o := options
	o.ID, o.Log = id, slog.New(slog.DiscardHandler)
	s := &service{client: p.client, deliver: p.recordEvent, announce: p.recordHealth}
	return p.cluster.StartWith(o, s.addHandlers)
}

func (p *platform) recordEvent(id string, e event) error {
	if id == p.panicsAt {
		panic("a bug")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	n, err := strconv.Atoi(e.ID)
	p.events[id] = append(p.events[id], n)
	return err
}

func (p *platform) recordHealth(_ context.Context, id string, h health, _ string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.announced[id] = append(p.announced[id], h)
	return nil
}

// hasAllEvents reports whether each event of a tenant was delivered once, in order.
func (p *platform) hasAllEvents(id string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	var want []int
	for n := range eventsPerAccount {
		want = append(want, n+1)
	}
	return slices.Equal(p.events[id], want)
}

// checkAnnounced checks the announcements about a tenant, apart from repetitions.
func (p *platform) checkAnnounced(id string, want ...health) {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if got := slices.Compact(slices.Clone(p.announced[id])); !slices.Equal(got, want) {
		p.t.Errorf("announcements about %s: got %q, want %q", id, got, want)
	}
}

// checkConnected checks that a tenant has one stream, and has asked for a token so many times.
func (p *platform) checkConnected(id string, refreshes int) {
	p.t.Helper()
	if a := p.readAccount(id); a.streams != 1 || a.refreshes != refreshes {
		p.t.Errorf("%s: got %d streams after %d refreshes, want 1 after %d", id, a.streams, a.refreshes, refreshes)
	}
}

// The provider needs 30 s for all logins, which is three times requestTimeout. Each node stops amid logins.
func TestRollingRestartWithSlowProvider(t *testing.T) {
	runPlatform(t, func(t *testing.T, p *platform) {
		const tenants = 300
		nodes := []*drmtest.Node{p.startNode("a"), p.startNode("b"), p.startNode("c")}
		time.Sleep(time.Second)
		for i := range tenants {
			p.linkAccount(strconv.Itoa(i))
		}
		time.Sleep(*interval)
		for _, node := range nodes {
			time.Sleep(15 * time.Second)
			node.Drain()
			p.startNode(node.ID())
		}
		time.Sleep(2 * time.Minute)

		var streams, logins, revoked, complete int
		for i := range tenants {
			a := p.readAccount(strconv.Itoa(i))
			streams, logins = streams+a.streams, logins+a.refreshes
			if a.refresh == "" {
				revoked++
			}
			if p.hasAllEvents(strconv.Itoa(i)) {
				complete++
			}
		}
		got := fmt.Sprintf("%d connected, %d with all events, %d unlinked, %d logins", streams, complete, revoked, logins)
		t.Log(got)
		// Each tenant logs in once, and each of the three restarts moves a third of them away and a third back.
		if most := 3 * tenants; streams != tenants || complete != tenants || revoked > 0 || logins > most {
			t.Errorf("got %s; want %d connected with all events, 0 unlinked, at most %d logins", got, tenants, most)
		}
	})
}

func TestStopEndsTheWaitForAPlace(t *testing.T) {
	runPlatform(t, func(t *testing.T, p *platform) {
		const rotation = 5 * time.Second
		for i := range 2 * maxLogins {
			p.linkAccount(strconv.Itoa(i))
			p.updateAccount(strconv.Itoa(i), func(a *account) { a.onRotation = func() { time.Sleep(rotation) } })
		}
		node := p.startNode("a")
		time.Sleep(rotation / 2)
		list, err := node.List(t.Context(), "tenant")
		var waiting []string
		for _, status := range list {
			if status.State == "waiting" {
				waiting = append(waiting, status.ID)
			}
		}
		if len(waiting) != maxLogins {
			t.Fatalf("got %d waiting tenants and the error %v, want %d", len(waiting), err, maxLogins)
		}
		p.cluster.Remove("tenant", waiting[0])
		time.Sleep(time.Second)
		if holder := p.cluster.Holder("tenant", waiting[0]); holder != nil {
			t.Errorf("a second after its removal, a waiting tenant is held by %s, want no holder", holder.ID())
		}
	})
}

func TestHangingTenantsOnlyDelayOthers(t *testing.T) {
	runPlatform(t, func(_ *testing.T, p *platform) {
		const rounds = 3
		for i := range rounds * maxLogins {
			p.listTenant(strconv.Itoa(i), tenant{URL: "http://provider.test/hang"})
		}
		p.startNode("a")
		time.Sleep(time.Minute) // the retries have begun
		p.linkAccount("acme")
		time.Sleep(*interval + rounds*requestTimeout + time.Second)
		p.checkConnected("acme", 1)
		p.checkAnnounced("0", troubled)
	})
}

func TestPanicFailsOnlyItsTenant(t *testing.T) {
	runPlatform(t, func(t *testing.T, p *platform) {
		p.panicsAt = "buggy"
		p.linkAccount("buggy")
		p.listTenant("acme", tenant{URL: "http://provider.test/stream/acme"})
		p.startNode("a")
		time.Sleep((eventsPerAccount + 1) * eventInterval)
		p.checkAnnounced("buggy", connected, troubled)
		p.checkAnnounced("acme", connected)
		if !p.hasAllEvents("acme") {
			t.Errorf("events of acme: got %v, want 1 to %d", p.events["acme"], eventsPerAccount)
		}
	})
}

func TestRevokedTenantIsAnnouncedAndLinksAgain(t *testing.T) {
	runPlatform(t, func(_ *testing.T, p *platform) {
		p.linkAccount("acme")
		node := p.startNode("a")
		time.Sleep(time.Minute)
		p.updateAccount("acme", func(a *account) { a.refresh = "" })
		node.Drain()
		p.startNode("b")
		time.Sleep(5 * time.Minute)
		p.checkAnnounced("acme", connected, unlinked)
		p.linkAccount("acme")
		time.Sleep(2 * time.Minute)
		p.checkAnnounced("acme", connected, unlinked, connected)
		p.checkConnected("acme", 3)
	})
}

func TestShutdownLetsRefreshFinish(t *testing.T) {
	runPlatform(t, func(_ *testing.T, p *platform) {
		p.linkAccount("acme")
		rotated := make(chan struct{})
		p.updateAccount("acme", func(a *account) {
			a.onRotation = func() {
				close(rotated)
				time.Sleep(requestTimeout - time.Second)
			}
		})
		node := p.startNode("a")
		<-rotated
		node.Drain()
		p.startNode("b")
		time.Sleep(time.Minute)
		p.checkConnected("acme", 2)
	})
}

// With the default StopTimeout, this slow refresh would also outlive the node's lease, and so end the process.
func TestRotatedTokenOutlastsFailedSave(t *testing.T) {
	runPlatform(t, func(_ *testing.T, p *platform) {
		p.linkAccount("acme")
		p.updateAccount("acme", func(a *account) {
			a.onRotation = func() {
				p.cluster.StopStore()
				time.Sleep(requestTimeout - time.Second)
			}
		})
		p.startNode("a")
		time.Sleep(2 * time.Minute) // the node loses its lease
		p.cluster.StartStore()
		time.Sleep(2 * time.Minute)
		p.checkConnected("acme", 2)
	})
}

func TestRefreshHonoursRetryAfter(t *testing.T) {
	runPlatform(t, func(_ *testing.T, p *platform) {
		p.linkAccount("acme")
		p.updateAccount("acme", func(a *account) { a.limitedUntil = time.Now().Add(5 * time.Minute) })
		p.startNode("a")
		time.Sleep(6 * time.Minute)
		p.checkConnected("acme", 2)
	})
}
