//go:build linux && e2e

package receivers

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/servertest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/resources/webhook"
)

// squidConfig begins with the access rules of Debian's squid.conf, which allow CONNECT only to port 443.
const squidConfig = `acl SSL_ports port 443
acl Safe_ports port 80 21 443 70 210 1025-65535 280 488 591 777
http_access deny !Safe_ports
http_access deny CONNECT !SSL_ports
http_access allow localhost manager
http_access deny manager
http_access allow localhost
http_access deny all
http_port %s
visible_hostname squid.test
dns_nameservers 127.0.0.1
pid_filename none
access_log none
cache_log /dev/null
netdb_filename none
pinger_enable off
shutdown_lifetime 0 seconds
`

// startSquid starts squid as the network.proxy of a chain.
func startSquid(t *testing.T, c *chain) {
	program, address := servertest.FindProgram(t, "squid", "squid"), ports.Take(t, "127.0.0.1")
	name := "drm" + strings.NewReplacer(".", "", ":", "").Replace(address) // of its shared memory
	servertest.Start(t, address, program, "-N", "-d1", "-n", name, "-f", servertest.WriteConfig(t, fmt.Sprintf(squidConfig, address)))
	c.forwardProxy = "http://" + address
}

// testSquidErrors covers the responses that squid makes itself.
func testSquidErrors(t *testing.T, s *sender) {
	dying := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		panic(http.ErrAbortHandler)
	}))
	t.Cleanup(dying.Close)
	c := &chain{}
	startSquid(t, c)
	for _, test := range []struct {
		name, address, reason string
		state                 webhook.State
	}{
		{"denied", "127.0.0.1:1", "network.proxy: ERR_ACCESS_DENIED: status 403", webhook.Waiting},
		{"unreachable", ports.Take(t, "127.0.0.1"), "network.proxy: ERR_CONNECT_FAIL: status 503", webhook.Waiting},
		{"unanswered", dying.Listener.Addr().String(), "network.proxy: ERR_ZERO_SIZE_OBJECT: status 502", webhook.InDoubt},
	} {
		t.Run(test.name, func(t *testing.T) {
			c.address = test.address
			events := newStream(t, s, c)
			events.createWebhook(object{"retry": object{"schedule": []string{"24h"}}})
			events.publishEvents(1)
			d := events.waitForIdle(webhook.Sending)
			if d.Counts[test.state] != 1 || !strings.Contains(d.Events[0].Reason, test.reason) {
				t.Errorf("want an event that is %s because of %q; %s", test.state, test.reason, describeDeliveries(d))
			}
		})
	}
}

// testSquidCache covers a poll whose responses squid would serve from its cache.
func testSquidCache(t *testing.T, s *sender) {
	var polls atomic.Int64
	feed := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Last-Modified", "Sat, 01 Jan 2000 00:00:00 GMT")
		fmt.Fprint(w, polls.Add(1))
	}))
	t.Cleanup(feed.Close)
	c := &chain{}
	startSquid(t, c)
	s.putResource(t, "http_poll", "squid-cache", object{"url": feed.URL, "interval": "1s", "splay": false, "network": object{"proxy": c.forwardProxy}})
	wait.UntilState(t, "three polls have reached the server", func() (bool, string) { return polls.Load() >= 3, fmt.Sprint(polls.Load()) })
}
