package logs

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func TestEventLog(t *testing.T) {
	var out bytes.Buffer
	events := NewEvents(slog.New(New(&out, "text", slog.LevelInfo)))
	events.Observe(cluster.Event{
		Type: cluster.Started, Key: cluster.Key{Kind: "websocket", ID: "a"}, Epoch: 7, Reason: cluster.ChangeTakeover,
		Gap: 143210 * time.Microsecond,
	})
	events.ConfiguredTTL = 8 * time.Second
	events.Observe(cluster.Event{Type: cluster.TermStarted, Term: 1, TTL: 8 * time.Second})
	events.Observe(cluster.Event{Type: cluster.TermStarted, Term: 2, TTL: 15 * time.Second})
	events.Observe(cluster.Event{Type: cluster.LostLease, Lease: 0x1f, Reason: "revoked"})
	events.Observe(cluster.Event{Type: cluster.TermEnded, Term: 0xab, Reason: "fenced", Err: errors.New("no answer")})
	events.Observe(cluster.Event{Type: cluster.BidWon, Key: cluster.Key{Kind: "websocket", ID: "quiet"}})
	events.Close()
	for _, want := range []string{
		`level=INFO msg=started kind=websocket resource=a epoch=7 reason=takeover gap=143.21ms gap_is_upper_bound=true`,
		`level=INFO msg="term started" term=1 ttl=8s`,
		`level=WARN msg="term started" term=2 ttl=15s asked=8s hint="the TTL was raised: the configured one is below etcd's minimum, or too short for the safety margin"`,
		`level=WARN msg="lost lease" reason=revoked lease=1f`,
		`level=WARN msg="term ended" reason=fenced term=ab err="no answer"`,
	} {
		if !strings.Contains(out.String(), want+"\n") {
			t.Errorf("no line %s in\n%s", want, &out)
		}
	}
	if strings.Contains(out.String(), "quiet") {
		t.Errorf("a detail is logged at level info:\n%s", &out)
	}
}

// Log stores refuse a field that is a string in one line and an object in another.
func TestErrIsAStringInJSON(t *testing.T) {
	var out bytes.Buffer
	events := NewEvents(slog.New(New(&out, "json", slog.LevelInfo)))
	events.Observe(cluster.Event{Type: cluster.ViewStale, Err: &cluster.Stale{Node: "a"}})
	events.Close()
	if want := `"err":"node a has had no contact with etcd`; !strings.Contains(out.String(), want) {
		t.Errorf("no %s in %s", want, &out)
	}
}

func TestEventLogSummarizesBursts(t *testing.T) {
	var out bytes.Buffer
	events := NewEvents(slog.New(New(&out, "text", slog.LevelInfo)))
	const all = 3 * linesPerSecond
	for n := range all {
		events.Observe(cluster.Event{Type: cluster.Started, Key: cluster.Key{Kind: "websocket", ID: fmt.Sprint(n)}})
	}
	events.Close()
	lines := strings.Count(out.String(), "msg=started")
	// A slow machine may take two seconds for these few, each with its own allowance.
	if lines < linesPerSecond || lines > 2*linesPerSecond {
		t.Errorf("%d of %d were logged one by one, want %d", lines, all, linesPerSecond)
	}
	if !strings.Contains(out.String(), `msg="started, and more" count=`) {
		t.Errorf("the others are not counted:\n%s", out.String())
	}
}
