package egress

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
)

// The files of tls follow the rules for secret files, which package specs tests in full.
func TestTLSGetsNoneOfTheNodesFiles(t *testing.T) {
	own, other := filepath.Join(t.TempDir(), "own.key"), filepath.Join(t.TempDir(), "other")
	for _, path := range []string{own, other} {
		if err := os.WriteFile(path, []byte("hush"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	specs.ProtectFiles(own)
	for field, tls := range map[string]TLS{"ca_file": {CAFile: own}, "cert_file": {CertFile: own, KeyFile: other}, "key_file": {CertFile: other, KeyFile: own}} {
		if _, err := tls.Config("x.example"); err == nil || strings.Contains(err.Error(), "PEM") {
			t.Errorf("%s as %s was read: %v", own, field, err)
		}
	}
	if err := (TLS{CAFile: "/dev/fd/3", CertFile: "a", KeyFile: "/sys/b"}).Check(); err == nil ||
		!strings.Contains(err.Error(), "tls.ca_file") || !strings.Contains(err.Error(), "tls.key_file") || strings.Contains(err.Error(), "cert_file") {
		t.Errorf("tls: %v", err)
	}
}
