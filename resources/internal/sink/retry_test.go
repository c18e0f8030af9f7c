package sink

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/metrics"
)

// table is a destination that takes a batch whole or not at all.
type table struct {
	accepts          func([]Message) bool
	rows             []uint64
	requests, failed int
}

func (d *table) insert(_ context.Context, batch []Message) error {
	d.requests++
	if !d.accepts(batch) {
		d.failed++
		return errors.New("internal error")
	}
	for _, m := range batch {
		d.rows = append(d.rows, m.Seq)
	}
	return nil
}

func (d *table) open(t *testing.T, onError string) Sink {
	t.Helper()
	return NewSet(Options{ReceiveBatch: d.insert}).open(readSpec(t, `{"type": "receive", "retry": {"jitter": "none"}, "on_error": "`+onError+`"}`), ignore)
}

func refuseRows(bad ...uint64) func([]Message) bool {
	return func(batch []Message) bool {
		return !slices.ContainsFunc(batch, func(m Message) bool { return slices.Contains(bad, m.Seq) })
	}
}

// Only the bad messages of a batch are given up, wherever they are, and all but the first share one retry.give_up.
func TestBadMessagesAreIsolated(t *testing.T) {
	for _, bad := range [][]uint64{{1}, {700}, {1000}, {1, 1000}, {1, 2, 3, 4, 5}, {2, 3, 4, 5, 500, 501, 502, 999}} {
		for _, singly := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				d, begun := &table{accepts: refuseRows(bad...)}, time.Now()
				s := d.open(t, errorDrop)
				if singly {
					s.target = receiveTarget(func(ctx context.Context, m Message) error { return d.insert(ctx, []Message{m}) })
				}
				err := deliver(t.Context(), s, sampleMessages(1000))
				if refused, ok := errors.AsType[*RefusedError](err); !ok || refused.Messages != len(bad) || len(d.rows) != 1000-len(bad) {
					t.Fatalf("bad %v, singly %t: %d rows arrived (%v), want all others", bad, singly, len(d.rows), err)
				}
				want := time.Duration(min(len(bad), 2)) * time.Minute
				if took := time.Since(begun); took.Truncate(time.Second) != want || !singly && d.requests > 100 {
					t.Errorf("bad %v: %d requests in %s, want at most 100 in %s", bad, d.requests, took, want)
				}
				if !slices.IsSorted(d.rows[1:]) {
					t.Errorf("bad %v: the rows begin with %v, want all in order after the first", bad, d.rows[:10])
				}
			})
		}
	}
}

// A sink that fails every request gets no more of them than the backoff alone would make: ten a minute. With drop,
// the first message has one minute, and the others the second.
func TestFailingSinkGetsNoMoreRequests(t *testing.T) {
	for onError, minutes := range map[string]int{errorBlock: 1, errorDrop: 2} {
		synctest.Test(t, func(t *testing.T) {
			d := &table{accepts: func([]Message) bool { return false }}
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(minutes)*time.Minute+time.Second)
			defer cancel()
			err := deliver(ctx, d.open(t, onError), sampleMessages(1000))
			refused, gaveUp := errors.AsType[*RefusedError](err)
			if d.requests > 10*minutes || gaveUp != (onError == errorDrop) || gaveUp && refused.Messages != 1000 {
				t.Errorf("%s: %d requests, and deliver returned %v; want at most 10 a minute, and all messages dropped or none", onError, d.requests, err)
			}
		})
	}
}

// Batches stay near the size that the receiver takes, and return to batch.max when it takes more.
func TestBatchesShrinkAndGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		most, last := 300, 0
		d := &table{accepts: func(batch []Message) bool { last = len(batch); return last <= most }}
		s, messages := d.open(t, errorBlock), sampleMessages(50_000)
		if err := deliver(t.Context(), s, messages); err != nil || len(d.rows) != len(messages) || !slices.IsSorted(d.rows) {
			t.Fatalf("%d rows arrived (%v), want all in order", len(d.rows), err)
		}
		if d.failed > 7 || d.requests > 280 {
			t.Errorf("%d of %d requests failed, want at most 7 of 280", d.failed, d.requests)
		}
		most = 1000
		if err := deliver(t.Context(), s, messages); err != nil || last != most {
			t.Errorf("the last batch has %d messages (%v), want batch.max", last, err)
		}
	})
}

// A sink that fails at random, like a balancer with a broken backend, keeps large batches and loses nothing.
func TestRandomFailuresKeepBatchesLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 1))
		d := &table{accepts: func([]Message) bool { return random.IntN(2) == 0 }}
		if err := deliver(t.Context(), d.open(t, errorDrop), sampleMessages(20_000)); err != nil || d.requests > 600 {
			t.Errorf("%d requests, and deliver returned %v; want at most 600, and no loss", d.requests, err)
		}
	})
}

// A receiver that takes only whole pairs of lines loses just the bad pairs, after an outage and with a size limit.
func TestPairsStayTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, begun := &table{accepts: func(batch []Message) bool { return len(batch) < 200 && refuseRows(2, 702, 1500)(batch) }}, time.Now()
		s := d.open(t, errorDrop)
		s.target = receiveBatchTarget(func(ctx context.Context, batch []Message) error {
			switch {
			case time.Since(begun) < 20*time.Second:
				return errors.New("timeout")
			case batch[0].Seq%2 == 0 || len(batch)%2 == 1 || !refuseRows(1201)(batch):
				return cluster.Permanent(errors.New("malformed action"))
			}
			return d.insert(ctx, batch)
		})
		if err := deliver(t.Context(), s, sampleMessages(3000)); len(d.rows) != 2992 {
			t.Errorf("%d lines arrived (%v), want all but four pairs", len(d.rows), err)
		}
	})
}

// A stop counts only those messages of a batch as lost that the sink has not accepted.
func TestStopInTheMiddleOfABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, v := &table{accepts: refuseRows(8)}, &gatedStdout{dropped: map[string]int{}}
		v.buffer.Open(NewSet(Options{ReceiveBatch: d.insert}), readSpec(t, `{"type": "receive", "batch": {"linger": "1s"}}`),
			&BufferSpec{MaxMessages: 100, MaxBytes: 100}, cluster.Claim{Held: t.Context()}, newIdleCache(), v)
		for range 10 {
			if err := v.buffer.Push(t.Context(), textItem("m")); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		v.buffer.Close(nil)
		if lost := v.dropped[metrics.DropStopped]; len(d.rows) != 7 || lost != 3 {
			t.Errorf("%d messages arrived and %d are lost, want 7 and 3", len(d.rows), lost)
		}
	})
}

// An HTTP batch becomes smaller after each failure that its size or content may cause, and stays whole after the others.
func TestWhichHTTPFailuresSplitABatch(t *testing.T) {
	answer := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) }
	}
	for name, test := range map[string]struct {
		fail http.HandlerFunc
		want []int // messages in the first three requests
	}{
		"500":              {answer(500, ""), []int{8, 1, 1}},
		"504":              {answer(504, ""), []int{8, 1, 1}},
		"409":              {answer(409, ""), []int{8, 1, 1}},
		"success is false": {answer(200, `{"errors": true}`), []int{8, 1, 1}},
		"a long answer":    {answer(200, strings.Repeat(" ", 1<<17)), []int{8, 1, 1}},
		"a timeout":        {func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, []int{8, 1, 1}},
		"hang-ups":         {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, []int{8, 8, 1}},
		"429":              {answer(429, ""), []int{8, 8, 8}},
		"502":              {answer(502, ""), []int{8, 8, 8}},
		"503":              {answer(503, ""), []int{8, 8, 8}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rec := receive(t, func(n int, w http.ResponseWriter, r *http.Request) {
				if n > 2 {
					fmt.Fprint(w, `{"errors": false}`)
					return
				}
				test.fail(w, r)
			})
			s := openHTTP(t, rec.URL, `, "format": "jsonl", "timeout": "3s", "success": "status == 200 && !data.errors"`, ignore)
			if err := deliver(t.Context(), s, sampleMessages(8)); err != nil {
				t.Fatal(err)
			}
			for i, want := range test.want {
				if got := strings.Count(rec.bodies[i], "\n"); got != want {
					t.Errorf("request %d has %d messages, want %d", i+1, got, want)
				}
			}
		})
	}
}
