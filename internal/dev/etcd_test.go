package dev

import (
	"os"
	"path/filepath"
	"testing"
)

// The image holds nothing but drm.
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
