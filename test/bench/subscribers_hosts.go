//go:build linux

package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

// subscriberHosts plays the HTTPS servers of any number of subscribers. Each has its own loopback address and
// certificate, and every other one speaks HTTP/2. It is safe for concurrent use.
type subscriberHosts struct {
	key          *ecdsa.PrivateKey // of the CA and of all hosts
	ca           *x509.Certificate
	certificates sync.Map // *tls.Certificate by IP address

	ports   [3]int // for HTTP/2, for HTTP/1.1, and one that never begins the TLS handshake
	serving sync.WaitGroup

	mu       sync.Mutex
	cleanups []func()
	arrived  map[arrival]bool // at healthy hosts, like the next two
	twice    int
	lags     []time.Duration // since takeLags
}

// arrival identifies a delivery.
type arrival struct{ webhook, event string }

// start writes the certificate of a new CA to caFile, and starts the servers. Call close, even after an error.
func (h *subscriberHosts) start(ctx context.Context, caFile string) error {
	if err := h.createCA(caFile); err != nil {
		return fmt.Errorf("create a CA: %w", err)
	}
	h.arrived = map[arrival]bool{}
	mux := http.NewServeMux()
	mux.HandleFunc("/ok/{webhook}", h.serveHealthy)
	mux.HandleFunc("/down/", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	mux.HandleFunc("/hang/", func(_ http.ResponseWriter, q *http.Request) {
		_, _ = io.Copy(io.Discard, q.Body)
		<-q.Context().Done()
	})
	for i := range h.ports {
		l, err := (&net.ListenConfig{Control: bindToLoopback}).Listen(ctx, "tcp4", ":0")
		if err != nil {
			return fmt.Errorf("listen on all loopback addresses: %w", err)
		}
		h.ports[i] = l.Addr().(*net.TCPAddr).Port
		if i == silentPort {
			h.addCleanup(func() { _ = l.Close() })
			continue
		}
		server := &http.Server{
			Handler: mux, TLSConfig: &tls.Config{GetCertificate: h.findCertificate}, Protocols: &http.Protocols{}, ErrorLog: log.New(io.Discard, "", 0),
		}
		server.Protocols.SetHTTP1(true)
		server.Protocols.SetHTTP2(i == 0)
		h.addCleanup(func() { _ = server.Close() })
		h.serving.Go(func() { _ = server.ServeTLS(l, "", "") }) // returns on Close
	}
	return nil
}

// silentPort is the index of the last of subscriberHosts.ports.
const silentPort = 2

// bindToLoopback keeps other machines from reaching a socket that listens on all addresses.
func bindToLoopback(_, _ string, socket syscall.RawConn) error {
	var bindErr error
	err := socket.Control(func(fd uintptr) { bindErr = syscall.BindToDevice(int(fd), "lo") })
	return errors.Join(err, bindErr)
}

func (h *subscriberHosts) addCleanup(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.cleanups = append(h.cleanups, f)
}

func (h *subscriberHosts) close() {
	for _, cleanup := range h.cleanups {
		cleanup()
	}
	h.serving.Wait()
}

func (h *subscriberHosts) createCA(file string) (err error) {
	h.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	h.ca = &x509.Certificate{
		Subject: pkix.Name{CommonName: "CA"}, NotAfter: time.Now().AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, h.ca, h.ca, h.key.Public(), h.key)
	if err != nil {
		return err
	}
	return os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600)
}

// findCertificate returns the certificate for the address that the client has dialed, and issues it on first use.
func (h *subscriberHosts) findCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	ip := hello.Conn.LocalAddr().(*net.TCPAddr).IP
	if c, ok := h.certificates.Load(ip.String()); ok {
		return c.(*tls.Certificate), nil
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{NotAfter: h.ca.NotAfter, IPAddresses: []net.IP{ip}}, h.ca, h.key.Public(), h.key)
	if err != nil {
		return nil, err
	}
	c := &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: h.key}
	h.certificates.Store(ip.String(), c)
	return c, nil
}

func formatSubscriberIP(i int) string {
	return fmt.Sprintf("127.%d.%d.%d", 1+i/250/250, i/250%250, 1+i%250)
}

// formatURL returns the URL at which subscriber i has a behavior: ok, down or hang.
func (h *subscriberHosts) formatURL(i int, behavior string) string {
	return fmt.Sprintf("https://%s:%d/%s/%s", formatSubscriberIP(i), h.ports[i%2], behavior, hookKey(i).ID)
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
		return fmt.Sprintf("https://%s:%d/", formatSubscriberIP(i), h.ports[silentPort]), nil
	}
	address, release, err := ports.Reserve(formatSubscriberIP(i))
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
	_ = sleep(q.Context(), 100*time.Millisecond+mathrand.N(400*time.Millisecond))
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
