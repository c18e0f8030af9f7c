package sink

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
)

// openFailingFeed returns a feed that has pushed n messages to a callback with the result fail.
func openFailingFeed(t *testing.T, retry string, spec BufferSpec, n int, fail func() error) *gatedStdout {
	t.Helper()
	v := &gatedStdout{dropped: map[string]int{}}
	set := NewSet(Options{Receive: func(context.Context, Message) error { return fail() }})
	v.buffer.Open(set, readSpec(t, `{"type": "receive", "retry": `+retry+`}`), &spec, cluster.Claim{Held: t.Context()}, newIdleCache(), v)
	v.buffer.Show(cluster.Condition{State: control.StateConnected})
	go func() {
		for range n {
			_ = v.buffer.Push(t.Context(), textItem("m")) // it may block or drop
		}
	}()
	t.Cleanup(func() { v.buffer.Close(nil) })
	return v
}

// readErrorAfter waits, and returns the error of the last condition.
func (v *gatedStdout) readErrorAfter(d time.Duration) error {
	time.Sleep(d)
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.last.Err
}

func asksForTrial(err error) bool { return stall.Find(err).Unanswered.HasLasted(stall.TrialAfter) }

// A feed is due for a trial if its sink gives no answer. Package pipeline tests whether it then moves.
func TestWhenAFeedAsksForATrial(t *testing.T) {
	for err, want := range map[error]string{ // after 10 s and 20 s
		errors.New("no such table"):                         "false false",
		x509.UnknownAuthorityError{}:                        "false true",
		syscall.EMFILE:                                      "false true",
		&net.DNSError{IsTimeout: true}:                      "false true",
		&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}: "false true",
	} {
		synctest.Test(t, func(t *testing.T) {
			v := openFailingFeed(t, `{"max": "1s"}`, BufferSpec{MaxMessages: 9, MaxBytes: 9}, 1, func() error { return err })
			asks := func() bool { return asksForTrial(v.readErrorAfter(10 * time.Second)) }
			if got := fmt.Sprint(asks(), asks()); got != want {
				t.Errorf("%v: asks for a trial: %s, want %s", err, got, want)
			}
		})
	}
}

// A blocked write counts as unanswered, although no attempt ends.
func TestBlockedOutputAsksForATrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newGatedStdout(t, `{"type": "stdout"}`, BufferSpec{MaxMessages: 2000, MaxBytes: 1 << 20})
		defer v.buffer.Close(nil)
		_ = v.buffer.Push(t.Context(), textItem("m")) // it has room
		err := v.readErrorAfter(30 * time.Second)
		if !asksForTrial(err) || !strings.Contains(fmt.Sprint(err), "the write is blocked") {
			t.Errorf("the error is %+v, want a blocked write, and a trial", stall.Find(err))
		}
		close(v.open)
		if err := v.readErrorAfter(time.Millisecond); err != nil {
			t.Errorf("the error is %v after the write, want none", err)
		}
	})
}

// A retry ends the sink's backoff within the run. While the source fails too, it needs a new run.
func TestRetryKeepsTheBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		v := openFailingFeed(t, `{"initial": "10m", "max": "10m", "jitter": "none"}`, BufferSpec{MaxMessages: 9, MaxBytes: 9}, 5, func() error {
			if calls.Add(1) == 1 {
				return errors.New("away")
			}
			return nil
		})
		retry := stall.Find(v.readErrorAfter(time.Second)).Retry
		v.buffer.Show(cluster.Condition{State: control.StateBackingOff, Err: errors.New("EOF")})
		if err := v.readErrorAfter(0); stall.Find(err).Retry != nil || !strings.Contains(err.Error(), "discards the buffered messages") {
			t.Errorf("the error is %v, want a warning, and a restart for a retry", err)
		}
		retry()
		if err := v.readErrorAfter(time.Second); v.sent.Load() != 5 || err.Error() != "EOF" {
			t.Errorf("%d messages were sent, and the error is %v; want 5 and EOF", v.sent.Load(), err)
		}
	})
}

func TestWhichAttemptsAreUnanswered(t *testing.T) {
	t.Parallel()
	closed := ports.Take(t, "127.0.0.1")
	busy := receive(t, func(_ int, w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	for spec, want := range map[string]bool{
		`{"type": "http", "url": "` + busy.URL + `"}`:                                          false,
		`{"type": "event", "topic": "a"}`:                                                      false,
		`{"type": "http", "url": "http://` + closed + `"}`:                                     true,
		`{"type": "redis", "url": "redis://` + closed + `", "stream": "a"}`:                    true,
		`{"type": "nats", "url": "nats://` + closed + `", "subject": "a", "timeout": "100ms"}`: true,
		`{"type": "file", "path": "a"}`:                                                        true,
	} {
		set := newLocalSet(Options{HTTP: httpclient.NewPools(&egress.Guard{AllowLoopback: true}, nil), Publish: failToPublish})
		s := set.open(readSpec(t, spec), ignore)
		var o outage
		err := s.target.send(t.Context(), sampleMessages(1))
		if o.recordResult(s, err); err == nil || o.unanswered.HasBegun() != want {
			t.Errorf("%s: %v is unanswered: %t, want %t", spec, err, o.unanswered.HasBegun(), want)
		}
		s.Close()
		set.HTTP.Close()
	}
}

// A feed whose sink has failed in its previous run isn't healthy just because it has connected.
func TestSinkErrorOutlastsAMove(t *testing.T) {
	for name, test := range map[string]struct {
		result error // of the sink
		pushes bool
		want   string // the end of the error afterwards
	}{
		"the sink still fails": {errors.New("still 503"), true, "still 503"},
		"the sink works":       {nil, true, "<nil>"},
		"nothing is sent":      {nil, false, "no message has been sent since the sink failed: 503"},
	} {
		synctest.Test(t, func(t *testing.T) {
			v := &gatedStdout{dropped: map[string]int{}}
			set := NewSet(Options{Receive: func(context.Context, Message) error { return test.result }})
			past := &cluster.Condition{State: control.StateSinkBlocked, Err: &stall.Error{Err: errors.New("503"), Retry: func() {}}}
			v.buffer.Open(set, readSpec(t, `{"type": "receive"}`), &BufferSpec{}, cluster.Claim{Held: t.Context(), Past: past}, newIdleCache(), v)
			defer v.buffer.Close(nil)
			for _, state := range []string{control.StateConnecting, control.StateConnected} {
				v.buffer.Show(cluster.Condition{State: state})
				if err := v.readErrorAfter(10 * time.Second); !strings.HasSuffix(fmt.Sprint(err), "503") || stall.Find(err).Retry != nil {
					t.Errorf("%s: the error is %v while it is %s, want the text of the previous one", name, err, state)
				}
			}
			if test.pushes {
				_ = v.buffer.Push(t.Context(), textItem("m")) // it has room
			}
			if got := fmt.Sprint(v.readErrorAfter(10 * time.Second)); !strings.HasSuffix(got, test.want) {
				t.Errorf("%s: the error is %s, want %s", name, got, test.want)
			}
			if err := v.readErrorAfter(stall.SilenceProof); (err == nil) != (test.result == nil) {
				t.Errorf("%s: the error is %v a minute later", name, err)
			}
		})
	}
}
