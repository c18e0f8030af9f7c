package pool

import (
	"errors"
	"runtime"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

// A value is shared while it is in use, and forgotten afterwards. An error is not kept.
func TestWeak(t *testing.T) {
	var w Weak[int, [64]byte]
	build := func() (*[64]byte, error) { return new([64]byte), nil }
	if _, err := w.Get(0, func() (*[64]byte, error) { return nil, errors.ErrUnsupported }); !errors.Is(err, errors.ErrUnsupported) {
		t.Fatalf("want the error of build, got %v", err)
	}
	kept, _ := w.Get(0, build)
	for key := range 100 {
		_, _ = w.Get(key, build)
	}
	wait.Until(t, "the unused values are forgotten", func() bool {
		runtime.GC()
		w.mu.Lock()
		defer w.mu.Unlock()
		return len(w.entries) == 1
	})
	if again, _ := w.Get(0, build); again != kept {
		t.Error("want the value that is in use, got a new one")
	}
}
