package main

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"io"
	"os"
	"runtime"
	"strings"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// init installs CA certificates for systems that have none, such as an image that contains only drm. The system's
// certificates take precedence. Importing x509roots/fallback would do the same, but spend milliseconds on parsing at
// every start.
func init() {
	if mayUseFallbackRoots() {
		x509.SetFallbackRoots(parseFallbackRoots())
	}
}

// mayUseFallbackRoots returns false only if crypto/x509 is certain to use the system's roots. Calling
// x509.SystemCertPool would take longer than parsing the fallback, so it checks the start of the file that crypto/x509
// reads first.
func mayUseFallbackRoots() bool {
	if runtime.GOOS != "linux" || strings.Contains(os.Getenv("GODEBUG"), "x509usefallbackroots") {
		return true
	}
	for _, path := range []string{"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"} {
		path = cmp.Or(os.Getenv("SSL_CERT_FILE"), path)
		if info, err := os.Stat(path); err == nil {
			return !info.Mode().IsRegular() || !startsWithCertificate(path) // a pipe can be read only once
		}
	}
	return true
}

// startsWithCertificate reports whether the file's first PEM block, within 8 KiB, is a valid certificate.
func startsWithCertificate(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	head := make([]byte, 8<<10)
	n, _ := io.ReadFull(file, head)
	_, rest := pem.Decode(head[:n])
	return x509.NewCertPool().AppendCertsFromPEM(head[:n-len(rest)])
}

func parseFallbackRoots() *x509.CertPool {
	pool := x509.NewCertPool()
	for root := range bundle.Roots() {
		if cert, err := x509.ParseCertificate(root.Certificate); err == nil {
			pool.AddCertWithConstraint(cert, root.Constraint)
		}
	}
	return pool
}
