//go:build linux && e2e

package receivers

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/servertest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/resources/webhook"
)

// An application reads an event and dies before it responds, so nginx responds with 502. By default the event is sent
// again. If in_doubt_status has 502, it arrives once and is in doubt.
func TestApplicationDiesBehindNginx(t *testing.T) {
	s := startSender(t)
	for name, c := range map[string]struct {
		fields            object
		arrivals, inDoubt int
	}{
		"default":         {arrivals: 2},
		"in_doubt_status": {fields: object{"in_doubt_status": []string{"502", "504"}}, arrivals: 1, inDoubt: 1},
	} {
		t.Run(name, func(t *testing.T) {
			var arrivals atomic.Int64
			application := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if _, err := io.Copy(io.Discard, r.Body); err != nil || arrivals.Add(1) == 1 {
					panic(http.ErrAbortHandler) // closes the connection without a response
				}
			}))
			t.Cleanup(application.Close)
			nginx := servertest.StartNginx(t, servertest.NginxConfig{Backend: application.URL})
			events := newStream(t, s, &chain{servers: []*servertest.Server{nginx.Server}})
			events.createWebhook(c.fields)
			events.publishEvents(1)
			wait.UntilState(t, "the event has arrived", func() (bool, string) { return arrivals.Load() > 0, "no request" })
			d := events.waitForIdle(webhook.Sending, webhook.Waiting)
			if got := int(arrivals.Load()); got != c.arrivals || d.Counts[webhook.InDoubt] != c.inDoubt {
				t.Errorf("want %d arrivals and %d in doubt; got %d arrivals, %s", c.arrivals, c.inDoubt, got, describeDeliveries(d))
			}
			if len(d.Attempts) == 0 || d.Attempts[len(d.Attempts)-1].Status != http.StatusBadGateway {
				t.Errorf("want 502 for the first attempt; got %+v", d.Attempts)
			}
		})
	}
}
