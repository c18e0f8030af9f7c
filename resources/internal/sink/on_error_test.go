package sink

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
)

// openRefusingSink opens an http sink whose receiver always responds with status, and returns both.
func openRefusingSink(t *testing.T, status int, set Options, fields string) (Sink, *receiver) {
	t.Helper()
	rec := receive(t, func(_ int, w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
	set.HTTP = httpclient.NewPools(&egress.Guard{AllowLoopback: true}, nil)
	t.Cleanup(set.HTTP.Close)
	spec := readSpec(t, `{"type": "http", "url": "`+rec.URL+`", "retry": {"initial": "10ms", "max": "100ms", "give_up": "1s"}`+fields+`}`)
	return NewSet(set).open(spec, ignore), rec
}

// With on_error drop, messages that are not accepted in time are abandoned after more than one attempt.
func TestGivesUp(t *testing.T) {
	t.Parallel()
	s, rec := openRefusingSink(t, http.StatusServiceUnavailable, Options{}, `, "on_error": "drop"`)
	var refused *RefusedError
	if err := deliver(t.Context(), s, sampleMessages(1)); !errors.As(err, &refused) || refused.Messages != 1 || !strings.Contains(err.Error(), "503") {
		t.Fatalf("deliver returned %v", err)
	}
	if rec.count() < 2 {
		t.Errorf("%d attempts", rec.count())
	}
}

// A refused batch is delivered in order, except for the offending messages: malformed ones, and oversized ones that
// made the whole batch too large.
func TestOnlyOffendingMessagesAreDropped(t *testing.T) {
	var taken []string
	var rec *receiver
	rec = receive(t, func(n int, w http.ResponseWriter, _ *http.Request) {
		var batch []received
		if err := json.Unmarshal([]byte(rec.bodies[n-1]), &batch); err != nil {
			t.Error(err)
		}
		switch bad := func(e received) bool { return e.ID == "7-3" || e.ID == "7-41" }; {
		case len(batch) > 20:
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		case slices.ContainsFunc(batch, bad):
			w.WriteHeader(http.StatusUnprocessableEntity)
		default:
			for _, e := range batch {
				taken = append(taken, e.ID)
			}
		}
	})
	var refused *RefusedError
	err := deliver(t.Context(), openHTTP(t, rec.URL, `, "batch": {"max": 100}`, ignore), sampleMessages(50))
	if !errors.As(err, &refused) || refused.Messages != 2 {
		t.Errorf("deliver returned %v", err)
	}
	var want []string
	for _, m := range sampleMessages(50) {
		if m.ID != "7-3" && m.ID != "7-41" {
			want = append(want, m.ID)
		}
	}
	if !slices.Equal(taken, want) {
		t.Errorf("taken were %v", taken)
	}
}

// The halves of a refused batch share its time limit. If the first half uses it up, the others are given up too.
func TestHalvesShareTheTime(t *testing.T) {
	attempts := map[string]int{}
	var rec *receiver
	rec = receive(t, func(n int, w http.ResponseWriter, _ *http.Request) {
		var batch []received
		if err := json.Unmarshal([]byte(rec.bodies[n-1]), &batch); err != nil {
			t.Error(err)
		}
		if len(batch) > 1 {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		attempts[batch[0].ID]++
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	s := openHTTP(t, rec.URL, `, "on_error": "drop", "batch": {"max": 4}`, ignore)
	s.spec.Retry.GiveUp = cluster.Duration(200 * time.Millisecond)
	var refused *RefusedError
	if err := deliver(t.Context(), s, sampleMessages(4)); !errors.As(err, &refused) || refused.Messages != 4 {
		t.Errorf("deliver returned %v", err)
	}
	if attempts["7-1"] == 0 || len(attempts) != 1 {
		t.Errorf("the attempts are %v, want some for the first message only", attempts)
	}
}

// Retry-After is honored even while messages are being abandoned.
func TestGivesUpInSilence(t *testing.T) {
	rec := receive(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "60")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	s := openHTTP(t, rec.URL, `, "on_error": "drop"`, ignore)
	s.spec.Retry.GiveUp = cluster.Duration(20 * time.Millisecond)
	begun := time.Now()
	var refused *RefusedError
	if err := deliver(t.Context(), s, sampleMessages(5)); !errors.As(err, &refused) || refused.Messages != 5 || !strings.Contains(err.Error(), "429") {
		t.Errorf("deliver returned %v", err)
	}
	if took := time.Since(begun); rec.count() != 1 || took < 5*20*time.Millisecond {
		t.Errorf("%d requests, and 5 messages were given up within %s", rec.count(), took)
	}
}

// Messages that are refused or not accepted in time are dead-lettered with the reason.
func TestDeadLetters(t *testing.T) {
	t.Parallel()
	log := openEventLog(t)
	set := Options{Publish: eventlog.NewPublisher(log.store).Publish}
	for i, status := range []int{http.StatusBadRequest, http.StatusServiceUnavailable} {
		s, _ := openRefusingSink(t, status, set, `, "on_error": "dead_letter", "dead_letter": {"topic": "lost"}`)
		messages := sampleMessages(i + 1)[i:]
		if err := deliver(t.Context(), s, messages); err != nil {
			t.Fatalf("deliver returned %v", err)
		}
	}
	for i, e := range log.all("lost", 2) {
		if want := []string{"400", "503"}[i]; string(e.Data) != string(sampleMessages(2)[i].Data) || !strings.Contains(e.Extensions["drmerror"], want) {
			t.Errorf("dead letter %d: %s, %v", i, e.Data, e.Extensions)
		}
	}
}

// A sink that the node cannot serve reports how to fix that, and keeps retrying.
func TestNotOnThisNode(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var reported error
	s := NewSet(Options{}).open(readSpec(t, `{"type": "file", "path": "a"}`), func(err error) {
		reported = err
		cancel()
	})
	defer s.Close()
	if err := deliver(ctx, s, sampleMessages(1)); !errors.Is(err, context.Canceled) || reported == nil || !strings.Contains(reported.Error(), "--sink-dir") {
		t.Errorf("%v, reported %v", err, reported)
	}
}
