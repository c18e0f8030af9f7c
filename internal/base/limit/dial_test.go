package limit

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/dnstest"
)

// The addresses of a name share the connect timeout, and the lookup is added to the time limit of the turn.
func TestDialAfterLookup(t *testing.T) {
	dnstest.Start(t, map[string][]string{"two.example": {"127.0.0.1 127.0.0.2"}})
	turn := &Turn{window: NewWindow(1, 1, nil), Timeout: 2 * time.Hour}
	expired := errors.New("expired")
	ctx := WithConnectTimeout(turn.Bind(t.Context()), turn.Timeout, expired)
	defer ctx.Cancel()
	var shares []time.Duration
	d := &net.Dialer{ControlContext: func(ctx context.Context, _, _ string, _ syscall.RawConn) error {
		deadline, _ := ctx.Deadline()
		shares = append(shares, time.Until(deadline).Round(time.Hour))
		return os.ErrDeadlineExceeded
	}}
	if _, err := Dial(ctx, d, "tcp", "two.example:1"); !errors.Is(err, expired) {
		t.Errorf("the error is %v, want the cause of the timeout", err)
	}
	if want := []time.Duration{time.Hour, 2 * time.Hour}; !slices.Equal(shares, want) {
		t.Errorf("the addresses got %v, want %v", shares, want)
	}
	if turn.Timeout <= 2*time.Hour {
		t.Errorf("the turn may take %v, want 2h and the time of the lookup", turn.Timeout)
	}
	if _, err := Dial(ctx, d, "tcp", "none.example:1"); !strings.HasPrefix(fmt.Sprint(err), "DNS lookup none.example") {
		t.Errorf("the error is %v, want one that names DNS and the host", err)
	}
}
