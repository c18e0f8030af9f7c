//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

// subscriberHosts plays the HTTPS servers of any number of subscribers. It is safe for concurrent use.
type subscriberHosts struct {
	tlsHosts

	mu      sync.Mutex
	arrived map[arrival]bool // at healthy hosts, like the next two
	twice   int
	lags    []time.Duration // since takeLags
}

// arrival identifies a delivery.
type arrival struct{ webhook, event string }

// start writes the certificate of a new CA to caFile, and starts the servers. Call close, even after an error.
func (h *subscriberHosts) start(ctx context.Context, caFile string) error {
	h.arrived = map[arrival]bool{}
	mux := http.NewServeMux()
	mux.HandleFunc("/ok/{webhook}", h.serveHealthy)
	mux.HandleFunc("/down/", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	mux.HandleFunc("/hang/", func(_ http.ResponseWriter, q *http.Request) {
		_, _ = io.Copy(io.Discard, q.Body)
		<-q.Context().Done()
	})
	return h.listen(ctx, caFile, mux)
}

// formatURL returns the URL at which subscriber i has a behavior: ok, down or hang.
func (h *subscriberHosts) formatURL(i int, behavior string) string {
	return h.formatOrigin(i) + "/" + behavior + "/" + hookKey(i).ID
}

// makeBrokenURL returns a URL at which subscriber i fails. Of ten subscribers, three answer 503, three never answer, two
// never begin the TLS handshake, and two refuse connections.
func (h *subscriberHosts) makeBrokenURL(i int) (string, error) {
	switch i % 10 {
	case 0, 1, 2:
		return h.formatURL(i, "down"), nil
	case 3, 4, 5:
		return h.formatURL(i, "hang"), nil
	case 6, 7:
		return fmt.Sprintf("https://%s:%d/", formatHostIP(i), h.ports[silentPort]), nil
	}
	address, release, err := ports.Reserve(formatHostIP(i))
	if err != nil {
		return "", err
	}
	h.addCleanup(release)
	return "https://" + address, nil
}

// serveHealthy records a complete request, and responds after 100 to 500 ms.
func (h *subscriberHosts) serveHealthy(_ http.ResponseWriter, q *http.Request) {
	body, err := io.ReadAll(q.Body)
	if err != nil {
		return
	}
	lag, a := time.Since(eventTime(body)), arrival{q.PathValue("webhook"), q.Header.Get("Webhook-Id")}
	h.mu.Lock()
	if h.arrived[a] {
		h.twice++
	}
	h.arrived[a], h.lags = true, append(h.lags, lag)
	h.mu.Unlock()
	delayResponse(q)
}

// delayResponse waits for 100 to 500 ms, as a subscriber's server does.
func delayResponse(q *http.Request) {
	_ = sleep(q.Context(), 100*time.Millisecond+rand.N(400*time.Millisecond))
}

// takeLags returns the time from publishing to arrival, for each delivery since the last call.
func (h *subscriberHosts) takeLags() (lags []time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	lags, h.lags = h.lags, nil
	return lags
}

// countArrivals returns the numbers of distinct deliveries and of duplicates.
func (h *subscriberHosts) countArrivals() (distinct, twice int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.arrived), h.twice
}

// countMissing returns how many of the deliveries have not arrived.
func (h *subscriberHosts) countMissing(deliveries []arrival) (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, a := range deliveries {
		if !h.arrived[a] {
			n++
		}
	}
	return n
}
