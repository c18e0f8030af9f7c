package dev

import (
	"os"
	"path/filepath"
	"testing"
)

// drm dev works without /tmp, as in an image that contains only drm.
func TestDevNeedsNoTmp(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "none"))
	dir, err := makeTempDir()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(dir); err != nil {
		t.Error(err)
	}
}
