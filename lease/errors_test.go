package lease

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

// The error for an unreachable etcd names the address once, and omits gRPC's wrapping.
func TestUnreachableErrorsAreShort(t *testing.T) {
	t.Parallel()
	address := ports.Take(t, "127.0.0.1")
	s := open(t, []string{address}, func(c *Config) { c.RequestTimeout = time.Second })
	_, readErr := s.Read(testContext(t), "claims/a/1")
	_, revisionErr := s.Revision(testContext(t))
	_, checkErr := s.Check(testContext(t))
	for _, err := range []error{readErr, revisionErr, checkErr} {
		if err == nil || strings.Count(err.Error(), address) != 1 || strings.Contains(err.Error(), "desc =") || strings.Contains(err.Error(), "deadline") {
			t.Errorf("got %v", err)
		}
		t.Log(err)
	}
	if !errors.Is(readErr, context.DeadlineExceeded) || !errors.Is(revisionErr, context.DeadlineExceeded) {
		t.Errorf("%v and %v don't both match context.DeadlineExceeded", readErr, revisionErr)
	}
}
