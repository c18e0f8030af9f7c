package main

import (
	"strings"
	"testing"
)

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
