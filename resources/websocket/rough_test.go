package websocket

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

// A message of a hundred thousand fragments, with pings of 125 bytes between them, is one message, and each ping is
// answered with what it held.
func TestManyFragments(t *testing.T) {
	const fragments, every = 100_000, 10_000
	pongs := make(chan string, fragments/every)
	payload := fmt.Sprintf("%0125d", 7)
	url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
		conn.SetPongHandler(func(got string) error { pongs <- got; return nil })
		raw := conn.NetConn()
		var frames []byte
		for i := range fragments {
			first, last := byte(0x00), byte(0x00)
			if i == 0 {
				first = 0x01 // text
			}
			if i == fragments-1 {
				last = 0x80
			}
			frames = append(frames, first|last, 1, 'x')
			if i%every == 0 && i < fragments-1 {
				frames = append(append(frames, 0x89, 125), payload...)
			}
		}
		_, _ = raw.Write(frames)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, "")
	if data, _ := h.event()["data"].(string); len(data) != fragments {
		t.Errorf("received %d bytes, want %d", len(data), fragments)
	}
	for range fragments / every {
		if got := receive(t, pongs, "a ping was not answered"); got != payload {
			t.Fatalf("answered with %q", got)
		}
	}
}

// A thousand connections that were opened together are not renewed together: the renewals are spread over a tenth of
// max_lifetime.
func TestRenewalsAreSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := defaults()
		s.Ping.Type, s.MaxLifetime = pingNone, cluster.Duration(time.Hour)
		began := time.Now()
		renewed := make(chan time.Duration, 1000)
		for range 1000 {
			session := &session{heldSocket: &heldSocket{spec: &s}}
			alarm := setAlarm(session.lifetime(), func() time.Duration { renewed <- time.Since(began); return 0 })
			defer alarm.stop()
		}
		var at []time.Duration
		for range 1000 {
			at = append(at, <-renewed)
		}
		slices.Sort(at)
		if at[0] < 54*time.Minute || at[999] > time.Hour || at[999]-at[0] < 5*time.Minute {
			t.Errorf("renewed between %s and %s", at[0], at[999])
		}
		for i := range at[100:] {
			if at[i+100]-at[i] < 10*time.Second {
				t.Fatalf("a hundred renewals within %s", at[i+100]-at[i])
			}
		}
	})
}

// Thousands of connections that the server closes right after they are open leave nothing behind: neither descriptors
// nor, as TestMain sees, goroutines. Each counts as one more failure, so that the pauses, which are not made here, grow
// to half a minute on average and stay so until a connection has lasted.
func TestThousandsOfConnections(t *testing.T) {
	const many = 2000 // ten thousand have been tried
	url := accept(t, func(*websocket.Conn, *http.Request) {})
	sinks := sink.NewSet(sink.Options{Stdout: io.Discard})
	runner := New(Options{Sinks: sinks, Guard: &resources.Guard{AllowLoopback: true}})
	h, err := runner.newHold(t.Context(), cluster.Claim{
		Key:    cluster.Key{Kind: Kind, ID: "feed"},
		Spec:   json.RawMessage(`{"url": "` + url + `", "emit_gaps": false}`),
		Held:   t.Context(),
		Report: func(cluster.Condition) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer h.end()
	before := descriptors(t)
	var pauses time.Duration
	for range many {
		u := &run{held: h}
		for u.lineUp(); u.turn != nil || u.open != nil; u.step() {
			u.wait()
		}
		if u.err != nil {
			t.Fatal(u.err)
		}
		pauses += u.pause
	}
	if after := descriptors(t); after > before+20 {
		t.Errorf("%d descriptors after %d connections, %d before", after, many, before)
	}
	if mean := pauses / many; mean < 25*time.Second || mean > 35*time.Second || h.pauses.Failures != many {
		t.Errorf("%d failures counted, with pauses of %s on average", h.pauses.Failures, mean)
	}
	if pause := closedAfter(time.Minute).delay(h.pauses); pause > time.Second {
		t.Errorf("waits %s after a stable minute, want at most 1s", pause)
	}
}

func descriptors(t *testing.T) int {
	t.Helper()
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skip("this system does not list descriptors in /proc")
	}
	return len(open)
}
