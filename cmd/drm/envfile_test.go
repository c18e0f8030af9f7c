package main

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// LF, CRLF and CR end a line. A Unicode separator is text within a value, and an error before a variable.
func TestEnvFileLineEnds(t *testing.T) {
	want := map[string]string{"DRM_PREFIX": "/a", "DRM_PASSWORD": "b\u0085c\u2028d"}
	for end, isValid := range map[string]bool{"\n": true, "\r\n": true, "\r": true, "\n\r": true, "\u0085": false, "\u2028": false} {
		path := filepath.Join(t.TempDir(), "env")
		if err := os.WriteFile(path, []byte("# note"+end+"DRM_PREFIX=/a"+end+"DRM_PASSWORD="+want["DRM_PASSWORD"]), 0o600); err != nil {
			t.Fatal(err)
		}
		got, _, err := parseEnvFile(path)
		if isValid && !maps.Equal(got, want) || !isValid && (err == nil || !strings.Contains(err.Error(), "line separator")) {
			t.Errorf("with %q: got %q, %v; want valid: %t", end, got, err, isValid)
		}
	}
}

// Any line is either parsed or rejected with a reason, and any quoted text is returned unchanged.
func FuzzEnvLine(f *testing.F) {
	f.Fuzz(func(t *testing.T, line string) {
		name, value, err := parseEnvLine(strings.TrimSpace(line))
		if err == nil && name == "" && strings.HasPrefix(line, "DRM_") {
			t.Errorf("%q counts for nothing, without a word", line)
		}
		if value != "" && !strings.HasPrefix(name, "DRM_") && !strings.HasPrefix(name, "ETCDCTL_") {
			t.Errorf("%q sets %s", line, name)
		}
		if strings.ContainsAny(line, "'\n") {
			return
		}
		if _, value, err := parseEnvLine("export DRM_NODE='" + line + "' # so"); err != nil || value != line {
			t.Errorf("%q in quotes is read as %q, %v", line, value, err)
		}
	})
}
