package sink

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/metrics"
)

// pickySink is an event log that rejects the messages that begin with "bad", and everything while it is broken or down.
// It is also the Owner of the Buffer that feeds it.
type pickySink struct {
	*gatedStdout
	broken, down, rejectsGaps bool // guarded by mu
	attempts                  int
	accepted, gapSeqs         []string
	count                     *metertest.Series
}

func newPickySink(t *testing.T, fields string, spec *BufferSpec) *pickySink {
	t.Helper()
	p := &pickySink{gatedStdout: &gatedStdout{dropped: map[string]int{}}, count: metertest.New()}
	set := NewSet(Options{Publish: p.publish, Meter: p.count.Meter})
	p.buffer.Open(set, readSpec(t, `{"type": "event", "topic": "t"`+fields+`}`), spec, cluster.Claim{Held: t.Context()}, newIdleCache(), p)
	p.buffer.Show(cluster.Condition{State: control.StateConnected})
	return p
}

func (p *pickySink) publish(_ context.Context, all []events.Event, _ bool) []events.Receipt {
	p.mu.Lock()
	defer p.mu.Unlock()
	receipts := make([]events.Receipt, len(all))
	for i, e := range all {
		p.attempts++
		text, gap := string(e.Data), strings.HasSuffix(e.Type, ".gap")
		switch {
		case e.Topic == "dead":
			p.accepted = append(p.accepted, "dead:"+text)
		case p.down:
			receipts[i].Err = errors.New("no connection")
		case gap && p.rejectsGaps, !gap && strings.HasPrefix(text, "bad"), p.broken:
			receipts[i].Err = events.ErrInvalid
		case gap:
			p.accepted, p.gapSeqs = append(p.accepted, "gap"), append(p.gapSeqs, e.Extensions["drmseq"])
		default:
			p.accepted = append(p.accepted, text)
		}
	}
	return receipts
}

// playStep waits for a duration, changes the sink, queues a gap, or pushes a message.
func (p *pickySink) playStep(t *testing.T, step string) {
	if d, err := time.ParseDuration(step); err == nil {
		time.Sleep(d)
		return
	}
	switch step {
	case "BROKEN", "DOWN", "NO_GAPS", "REPAIRED":
		synctest.Wait()
		p.mu.Lock()
		defer p.mu.Unlock()
		p.broken, p.down, p.rejectsGaps = step == "BROKEN", step == "DOWN", step == "NO_GAPS"
	case "GAP":
		p.buffer.Note(Gap{Reason: "away"})
	default:
		if err := p.buffer.Push(t.Context(), textItem(step)); err != nil {
			t.Fatal(err)
		}
	}
}

// A rejected message is dropped only when the sink has accepted a later one, and a gap then takes its place.
func TestRejections(t *testing.T) {
	const drop, dead = `, "on_error": "drop"`, `, "on_error": "dead_letter", "dead_letter": {"topic": "dead"}`
	for name, test := range map[string]struct {
		fields, script string
		want           string // what the sink has accepted
		lost           int
		settled        uint64
		status         string // a part of the error; empty: none
	}{
		"a bad one":                {"", "a 1s bad 1s b", "a b gap", 1, 3, ""},
		"a bad first one":          {"", "bad 1h a 1s b", "a gap b", 1, 3, ""},
		"a bad last one":           {"", "a bad 1h", "a", 0, 1, "rejects every message: publish message 7-2"},
		"a run of bad ones":        {"", strings.Repeat("bad ", 100) + "a 1m", "a gap", 100, 101, ""},
		"broken":                   {"", "a BROKEN b c 1h d 1h", "a", 0, 1, "set sink.on_error"},
		"repaired":                 {"", "a BROKEN b c 1h d 1h REPAIRED 1m", "a b c d", 0, 4, ""},
		"repaired before the next": {"", "BROKEN a b 1h REPAIRED c", "a b c", 0, 3, ""},
		"repaired, the first bad":  {"", "BROKEN bad a b c 1h REPAIRED 1m", "a gap b c", 1, 4, ""},
		"repaired, two bad":        {"", "BROKEN bad bad a 1h REPAIRED 1m", "a gap", 2, 3, ""},
		"a gap proves nothing":     {"", "bad 1s GAP 1h", "gap", 0, 0, "rejects every message"},
		"a gap is kept too":        {"", "BROKEN GAP 1h REPAIRED 1m", "gap", 0, 1, ""},
		"gaps are rejected":        {"", "NO_GAPS GAP 1h", "", 0, 0, "emit_gaps"},
		"gaps are rejected, later": {"", "NO_GAPS GAP 1s a 1s bad 1s b", "a b", 1, 4, ""},
		"many gaps are rejected":   {"", "NO_GAPS " + strings.Repeat("GAP 1s ", 300) + "a", "a", 0, 301, ""},
		"drop, the gap waits":      {drop, "a BROKEN b 1s c 1h", "a", 2, 1, "does not accept a gap"},
		"drop":                     {drop, "bad 1s a", "gap a", 1, 2, ""},
		"drop, broken":             {drop, "BROKEN a 1s b 1h REPAIRED 1m", "gap", 2, 2, ""},
		"drop, the gap goes first": {drop, "DOWN a 1h b 10s REPAIRED 1m", "gap b", 1, 2, ""},
		"drop, down":               {drop, "DOWN a 1h b 1h REPAIRED 1m", "gap", 2, 2, ""},
		"dead letters":             {dead, "BROKEN a 1s", "dead:a", 0, 1, ""},
	} {
		for _, batch := range []string{"1", "100"} {
			t.Run(name+"/"+batch, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					p := newPickySink(t, test.fields+`, "batch": {"max": `+batch+`}`, &BufferSpec{MaxMessages: 1000, MaxBytes: 1000})
					defer p.buffer.Close(nil)
					for step := range strings.FieldsSeq(test.script) {
						p.playStep(t, step)
					}
					synctest.Wait()
					got, lost := strings.Join(p.accepted, " "), p.count.Dropped()[metrics.DropRefused]
					if got != test.want || lost != test.lost || p.sent.Load() != test.settled {
						t.Errorf("the sink has %q, %d are lost and %d settled; want %q, %d and %d", got, lost, p.sent.Load(), test.want, test.lost, test.settled)
					}
					if err := p.last.Err; (err == nil) != (test.status == "") || !strings.Contains(fmt.Sprint(err), test.status) {
						t.Errorf("the status is %v, want %q", err, test.status)
					}
				})
			})
		}
	}
}

// Each unbroken run of bad messages in a batch gets a gap with the number of its last message.
func TestEachHoleHasItsGap(t *testing.T) {
	for _, onError := range []string{"block", "drop"} {
		synctest.Test(t, func(t *testing.T) {
			p := newPickySink(t, `, "on_error": "`+onError+`"`, nil)
			defer p.buffer.Close(nil)
			for step := range strings.FieldsSeq("a bad bad b bad c") {
				p.playStep(t, step)
			}
			if err := p.buffer.Flush(); err != nil || strings.Join(p.gapSeqs, " ") != "3 5" {
				t.Errorf("%s: the gaps have the numbers %s (%v), want 3 and 5", onError, p.gapSeqs, err)
			}
		})
	}
}

// A source that can wait is asked for more only while a probe may help, and a broken sink gets few requests.
func TestSourceWaitsForABrokenSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPickySink(t, `, "batch": {"max": 1}`, nil)
		defer p.buffer.Close(nil)
		p.playStep(t, "BROKEN")
		const all = 1000
		var read atomic.Int64
		go func() {
			for i := range all {
				read.Add(1)
				if err := errors.Join(p.buffer.Push(t.Context(), textItem(fmt.Sprint(i))), p.buffer.Flush()); err != nil {
					t.Error(err)
				}
			}
		}()
		time.Sleep(time.Hour)
		synctest.Wait()
		if read.Load() != maxProbes || p.sent.Load() != 0 || p.attempts > 2000 {
			t.Errorf("%d read, %d settled and %d attempts in an hour; want %d, 0 and at most 2000", read.Load(), p.sent.Load(), p.attempts, maxProbes)
		}
		p.playStep(t, "REPAIRED")
		time.Sleep(time.Minute)
		synctest.Wait()
		for i := range all {
			if i >= len(p.accepted) || p.accepted[i] != fmt.Sprint(i) {
				t.Fatalf("the sink has %.200s, want 0 to %d in order", p.accepted, all-1)
			}
		}
	})
}

// Rejected messages that still wait when the run ends are counted, and lie in the next run's gap.
func TestRejectedMessagesAtTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPickySink(t, "", &BufferSpec{MaxMessages: 10, MaxBytes: 100})
		first := time.Now()
		for step := range strings.FieldsSeq("BROKEN a 1m b 1m") {
			p.playStep(t, step)
		}
		now := time.Now()
		p.buffer.Close(&now)
		if n := p.dropped[metrics.DropStopped]; n != 2 || !p.last.Complete.Equal(first) || time.Since(now) != 0 {
			t.Errorf("closed after %s with %d dropped, complete until %s; want 0s, 2 and %s", time.Since(now), n, p.last.Complete, first)
		}
	})
}

// A gap that is still queued when the run ends may begin before the messages in front of it.
func TestQueuedGapAtTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPickySink(t, "", &BufferSpec{MaxMessages: 10, MaxBytes: 100})
		for step := range strings.FieldsSeq("DOWN welcome 1s") {
			p.playStep(t, step)
		}
		outage := time.Now().Add(-time.Hour)
		p.buffer.Note(Gap{From: outage, To: time.Now(), Reason: "away"})
		p.buffer.Close(new(time.Now()))
		if !p.last.Complete.Equal(outage) {
			t.Errorf("complete until %s, want %s", p.last.Complete, outage)
		}
	})
}

// A source that waits for the sink works, so the sink's error replaces the one that the source last reported.
func TestFlushShowsABlockedSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPickySink(t, "", nil)
		defer p.buffer.Close(nil)
		p.buffer.Show(cluster.Condition{State: control.StateAuthFailed, Err: errors.New("401")})
		p.playStep(t, "DOWN")
		p.playStep(t, "a")
		go func() { _ = p.buffer.Flush() }()
		if synctest.Wait(); p.last.State != control.StateSinkBlocked {
			t.Errorf("the state is %s (%v), want %s", p.last.State, p.last.Err, control.StateSinkBlocked)
		}
	})
}
