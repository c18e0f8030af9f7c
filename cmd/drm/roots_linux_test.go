package main

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// crypto/x509 chooses its roots once, so each case runs in a child process.
func TestFallbackRoots(t *testing.T) {
	const child, report = "TEST_FALLBACK_ROOTS", "parsed: %t, used: %t\n"
	if os.Getenv(child) != "" {
		pool, _ := x509.SystemCertPool()
		fmt.Printf(report, mayUseFallbackRoots(), pool.Equal(parseFallbackRoots()) && !pool.Equal(x509.NewCertPool()))
		return
	}
	t.Parallel()
	encode := func(der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}) }
	valid, invalid := encode(slices.Collect(bundle.Roots())[0].Certificate), encode([]byte("invalid"))
	for _, c := range []struct {
		name, godebug string
		file          []byte
		parsed, used  bool
	}{
		{name: "no file", parsed: true, used: true},
		{name: "empty file", file: []byte{}, parsed: true, used: true},
		{name: "invalid certificate", file: invalid, parsed: true, used: true},
		{name: "valid certificate", file: valid},
		{name: "valid after invalid", file: slices.Concat(invalid, valid), parsed: true},
		{name: "forced", godebug: "x509usefallbackroots=1", file: valid, parsed: true, used: true},
	} {
		path := filepath.Join(t.TempDir(), "ca.crt")
		if c.file != nil {
			if err := os.WriteFile(path, c.file, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		cmd := exec.Command(os.Args[0], "-test.run=^TestFallbackRoots$")
		cmd.Env = append(os.Environ(), child+"=1", "SSL_CERT_FILE="+path, "SSL_CERT_DIR="+t.TempDir(), "GODEBUG="+c.godebug,
			"GORACE=atexit_sleep_ms=0")
		out, err := cmd.CombinedOutput()
		if want := fmt.Sprintf(report, c.parsed, c.used); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: got %q, %v; want %q", c.name, out, err, want)
		}
	}
}
