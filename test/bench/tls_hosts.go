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
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// tlsHosts plays any number of HTTPS servers. Each has its own loopback address and certificate, and every other one
// speaks HTTP/2. It is safe for concurrent use.
type tlsHosts struct {
	key          *ecdsa.PrivateKey // of the CA and of all hosts
	ca           *x509.Certificate
	certificates sync.Map // *tls.Certificate by IP address

	ports      [3]int // for HTTP/2, for HTTP/1.1, and one that never begins the TLS handshake
	serving    sync.WaitGroup
	handshakes atomic.Int64

	mu       sync.Mutex
	cleanups []func()
}

// listen writes the certificate of a new CA to caFile, and starts the servers. Call close, even after an error.
func (h *tlsHosts) listen(ctx context.Context, caFile string, handler http.Handler) error {
	if err := h.createCA(caFile); err != nil {
		return fmt.Errorf("create a CA: %w", err)
	}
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
			Handler: handler, TLSConfig: &tls.Config{GetCertificate: h.findCertificate}, Protocols: &http.Protocols{}, ErrorLog: log.New(io.Discard, "", 0),
			ConnContext: func(ctx context.Context, _ net.Conn) context.Context { h.handshakes.Add(1); return ctx },
		}
		server.Protocols.SetHTTP1(true)
		server.Protocols.SetHTTP2(i == 0)
		h.addCleanup(func() { _ = server.Close() })
		h.serving.Go(func() { _ = server.ServeTLS(l, "", "") }) // returns on Close
	}
	return nil
}

// silentPort is the index of the last of tlsHosts.ports.
const silentPort = 2

// bindToLoopback keeps other machines from reaching a socket that listens on all addresses.
func bindToLoopback(_, _ string, socket syscall.RawConn) error {
	var bindErr error
	err := socket.Control(func(fd uintptr) { bindErr = syscall.BindToDevice(int(fd), "lo") })
	return errors.Join(err, bindErr)
}

func (h *tlsHosts) addCleanup(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.cleanups = append(h.cleanups, f)
}

func (h *tlsHosts) close() {
	for _, cleanup := range h.cleanups {
		cleanup()
	}
	h.serving.Wait()
}

func (h *tlsHosts) createCA(file string) (err error) {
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
func (h *tlsHosts) findCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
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

func formatHostIP(i int) string {
	return fmt.Sprintf("127.%d.%d.%d", 1+i/250/250, i/250%250, 1+i%250)
}

// formatOrigin returns the scheme, address and port of host i.
func (h *tlsHosts) formatOrigin(i int) string {
	return fmt.Sprintf("https://%s:%d", formatHostIP(i), h.ports[i%2])
}
