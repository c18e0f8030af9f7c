package sink

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// listRows returns the numbers from first to last that match.
func listRows(first, last uint64, matches func(uint64) bool) (rows []uint64) {
	for n := first; n <= last; n++ {
		if matches == nil || matches(n) {
			rows = append(rows, n)
		}
	}
	return rows
}

// failingTarget makes all attempts of a target fail for a time, from a given attempt on.
type failingTarget struct {
	target
	from    int
	length  time.Duration
	err     error
	latency time.Duration // of a failure

	attempts, failed int
	begunAt          time.Time
}

func (f *failingTarget) send(ctx context.Context, batch []Message) error {
	f.attempts++
	if f.attempts == f.from {
		f.begunAt = time.Now()
	}
	if time.Since(f.begunAt) >= f.length {
		return f.target.send(ctx, batch)
	}
	f.failed++
	time.Sleep(f.latency)
	return f.err
}

// sendBatchTo sends n messages to d through f, with on_error drop.
func (f *failingTarget) sendBatchTo(t *testing.T, d *table, n int, singly bool) {
	s := d.open(t, errorDrop)
	f.target, s.target = s.target, f
	if singly {
		f.target = receiveTarget(func(ctx context.Context, m Message) error { return d.insert(ctx, []Message{m}) })
	}
	_ = deliver(t.Context(), s, sampleMessages(n)) // d has the result
}

var failures = map[string]failingTarget{
	"500":      {err: batchError{errors.New("500")}},
	"503":      {err: errors.New("503")},
	"timeouts": {err: batchError{errors.New("timeout")}, latency: 10 * time.Second},
}

// A short outage costs no good message, wherever the bad ones are and with whichever attempt it begins.
func TestShortOutageBesideBadMessages(t *testing.T) {
	const rows = 60
	for _, bad := range [][]uint64{
		{1},
		{2},
		{rows},
		{1, rows},
		{1, 2, rows},
		{2, rows - 1},
		{5, 6, 7, 20, 41, 42},
		listRows(1, 30, nil), listRows(10, 50, nil), listRows(30, rows, nil),
		listRows(1, rows, func(n uint64) bool { return n%3 == 0 }),
		listRows(2, rows, func(n uint64) bool { return n%17 != 0 }),
	} {
		want := listRows(1, rows, func(n uint64) bool { return !slices.Contains(bad, n) })
		for name, failure := range failures {
			for _, singly := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					for from, attempts := 1, 1; from <= attempts; from += 1 + from/16 { // later attempts repeat the pattern
						d, f := &table{accepts: refuseRows(bad...)}, failure
						f.from, f.length = from, 2*time.Second
						f.sendBatchTo(t, d, rows, singly)
						if slices.Sort(d.rows); !slices.Equal(d.rows, want) {
							t.Fatalf("bad %v, singly %t, %s from attempt %d: got the rows %v, want all others", bad, singly, name, from, d.rows)
						}
						attempts = f.attempts
					}
				})
			}
		}
	}
}

// A short outage behind a bad message gets few requests, and keeps the order.
func TestSearchWaitsForTheSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, f := &table{accepts: refuseRows(2)}, failures["500"]
		f.from, f.length = 25, 2*time.Second
		f.sendBatchTo(t, d, 1000, false)
		if len(d.rows) != 999 || !slices.IsSorted(d.rows) || f.failed == 0 || f.failed > 25 {
			t.Errorf("got %d rows (in order: %t) and %d requests in the outage; want 999 in order, and 1 to 25",
				len(d.rows), slices.IsSorted(d.rows), f.failed)
		}
	})
}

// A batch is given up in bounded time, whenever the sink fails for good.
func TestSearchEnds(t *testing.T) {
	for name, failure := range failures {
		synctest.Test(t, func(t *testing.T) {
			for from := 1; from < 30; from += 2 {
				f := failure
				f.from, f.length = from, 24*time.Hour
				f.sendBatchTo(t, &table{accepts: refuseRows(2, 500)}, 1000, false)
				if took := time.Since(f.begunAt); took > 3*time.Minute+10*f.latency || f.failed > 1050 { // ten halvings
					t.Fatalf("%s from attempt %d: got %d requests in %s; want at most 1050 in three times retry.give_up", name, from, f.failed, took)
				}
			}
		})
	}
}

// A sink that has accepted a part of a batch gets every good message, even one that no probe finds.
func TestGoodMessageAmongBadOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for good := uint64(3); good <= 100; good++ {
			d := &table{accepts: refuseRows(listRows(2, 100, func(n uint64) bool { return n != good })...)}
			if err := deliver(t.Context(), d.open(t, errorDrop), sampleMessages(100)); !slices.Equal(d.rows, []uint64{1, good}) {
				t.Fatalf("got the rows %v (%v), want 1 and %d", d.rows, err, good)
			}
		}
	})
}
