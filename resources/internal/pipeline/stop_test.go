package pipeline

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// flushTime is what a node with the default drain timeout grants when it leaves.
const flushTime = 18 * time.Second

// stopByPlan ends the run as a drain does, and returns how long that took.
func (f *movingFeed) stopByPlan() time.Duration {
	began := time.Now()
	f.hooks.SetStop(stall.Stop{FlushUntil: began.Add(flushTime)})
	f.stop()
	return time.Since(began)
}

func TestAPlannedStopDeliversWhileTheSinkAccepts(t *testing.T) {
	const ms = time.Millisecond
	quick := sinkState{delay: 50 * ms}
	for name, c := range map[string]struct {
		messages      int
		before, after sinkState     // the sink changes at the stop
		stopAfter     time.Duration // from the first message
		want          int64
		wantWithin    time.Duration
	}{
		"an empty buffer":       {1, quick, hungSink, time.Second, 1, 0},
		"a backlog of 7 s":      {150, quick, quick, 500 * ms, 150, 7100 * ms},
		"a backlog of 50 s":     {1000, quick, quick, 520 * ms, 380, flushTime + 600*ms},
		"4 s for each":          {4, sinkState{delay: 4 * time.Second}, sinkState{delay: 4 * time.Second}, ms, 4, 16100 * ms},
		"slower and slower":     {3, sinkState{delay: 4 * time.Second}, sinkState{delay: 7 * time.Second}, ms, 3, 18100 * ms},
		"repaired in a backoff": {50, silentSink, quick, time.Minute, 50, 2600 * ms},
		"down":                  {50, silentSink, silentSink, time.Minute, 0, 10 * ms},
		"hung":                  {50, hungSink, hungSink, time.Minute, 0, 500 * ms},
		"fails at the stop":     {50, quick, busySink, 120 * ms, 3, 2100 * ms},
		"hangs at the stop":     {50, quick, hungSink, 120 * ms, 3, 5700 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := openMovingFeed(t, plainSocket, oneByOne, c.before)
			f.startReading(c.messages, 0)
			time.Sleep(c.stopAfter)
			f.sink.Store(&c.after)
			took := f.stopByPlan()
			if got, lost := f.accepted.Load(), int64(f.count.Lost()); got != c.want || got+lost != int64(c.messages) || took > c.wantWithin {
				t.Errorf("%s: want %d messages within %s, and the others counted; got %d in %s, and %d counted", name, c.want, c.wantWithin, got, took, lost)
			}
		})
	}
}

func TestAPlannedStopOutlastsAShortFailure(t *testing.T) {
	for _, config := range []Config{plainSocket, plainStream, plainPoll} {
		synctest.Test(t, func(t *testing.T) {
			f := openMovingFeed(t, config, oneByOne, healthySink)
			for range 100 {
				_ = f.Push(&sink.Item{Type: "t"}) // it has room
			}
			f.reader.Go(func() { _ = f.Flush() }) // the count shows its result
			time.AfterFunc(time.Second, func() { f.sink.Store(&busySink) })
			time.AfterFunc(1500*time.Millisecond, func() { f.sink.Store(&healthySink) })
			if f.stopByPlan(); f.accepted.Load() != 100 {
				t.Errorf("want 100 messages, got %d", f.accepted.Load())
			}
		})
	}
}

func TestALostClaimEndsAFlushAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := openMovingFeed(t, plainSocket, oneByOne, healthySink)
		f.startReading(500, 0)
		synctest.Wait()
		time.AfterFunc(time.Second, f.loseClaim)
		if took := f.stopByPlan(); took != time.Second || f.accepted.Load() != 33 {
			t.Errorf("want a stop after 1s and 33 messages, got %s and %d", took, f.accepted.Load())
		}
	})
}

// stopForEdit ends the run as an edit of its sink does, and returns what it leaves to the next run.
func (f *movingFeed) stopForEdit() *stall.Leftover {
	f.hooks.SetStop(stall.Stop{FlushUntil: time.Now().Add(flushTime), KeepsBuffer: true})
	f.stop()
	return f.hooks.TakeLeftover()
}

// The new buffer is too small for the messages, and its limit must apply only to new ones.
func TestAnEditOfTheSinkKeepsTheBuffer(t *testing.T) {
	small := Config{EmitGaps: true, Buffer: &sink.BufferSpec{MaxMessages: 5, OnFull: sink.FullDropOldest}}
	for name, c := range map[string]struct {
		to   string
		sink sinkState
	}{"down": {inBatches, silentSink}, "hung": {oneByOne, hungSink}, "rejecting": {toTopic, rejectingSink}, "slow": {oneByOne, sinkState{delay: 300 * time.Millisecond}}} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			old := openMovingFeed(t, Config{EmitGaps: true, Buffer: plainSocket.Buffer}, c.to, c.sink)
			old.startReading(20, 0)
			synctest.Wait()
			old.EndGap(sink.Gap{Reason: "away"})
			old.startReading(20, 0)
			synctest.Sleep(time.Second)
			stoppedAt, f := time.Now(), &movingFeed{}
			f.hooks.PutLeftover(old.stopForEdit())
			took := time.Since(stoppedAt)
			f.open(t, small, oneByOne, healthySink)
			synctest.Sleep(time.Minute)

			var got, want []string
			for _, m := range slices.Concat(old.messages, f.messages) {
				if !m.Time.Equal(began) {
					t.Errorf("%s: want the time of arrival in message %s, got %s", name, m.Data, m.Time)
				}
				if got = append(got, string(m.Data)); m.Type == "drm.test.gap" {
					got[len(got)-1] = "gap"
				}
			}
			for n := range 40 {
				want = append(want, strconv.Itoa(n+1))
			}
			if want = slices.Insert(want, 20, "gap"); !slices.Equal(got, want) || len(old.messages) > 4 || old.count.Lost() > 0 || took > 500*time.Millisecond {
				t.Errorf("%s: want %v at the new sink; got %v, %d of them at the old one, %d dropped, and a stop of %s", name, want, got, len(old.messages), old.count.Lost(), took)
			}
			if from := f.FindGapBefore(cluster.Claim{Change: cluster.ChangeRenewed}).From; !from.Equal(stoppedAt) || f.Settled() != f.Position() {
				t.Errorf("%s: want a gap from the stop, and all settled; got %s, and %d of %d", name, from, f.Settled(), f.Position())
			}
		})
	}
}

func TestABufferThatNoRunTakesIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := openMovingFeed(t, plainSocket, oneByOne, silentSink)
		f.startReading(40, 0)
		synctest.Sleep(time.Second)
		f.stopForEdit().Discard()
		if from := f.condition.Load().Complete; f.count.Lost() != 40 || !from.IsZero() {
			t.Errorf("want 40 dropped, and a gap that covers them; got %d, and one from %s", f.count.Lost(), from)
		}
	})
}

func TestAnEditKeepsNothingThatTheSourceReplays(t *testing.T) {
	for _, config := range []Config{{Buffer: plainSocket.Buffer, Replays: true}, plainPoll} {
		synctest.Test(t, func(t *testing.T) {
			f := openMovingFeed(t, config, oneByOne, silentSink)
			f.startReading(1, 0)
			synctest.Sleep(time.Second)
			if left := f.stopForEdit(); left != nil {
				t.Errorf("want no leftover, got %v", left.Messages)
			}
		})
	}
}

// With more messages than the queue of acknowledgements has room for, the server would send the oldest again.
func TestEachBufferedMessageKeepsItsAcknowledgement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var written ackCounter
		acks := &Acks{MaxCount: 5, MaxBytes: 5, NextDelay: func() time.Duration { return 0 }}
		f := openMovingFeed(t, Config{Buffer: plainSocket.Buffer, Acks: acks}, inBatches, slowSink)
		for range 50 {
			_ = f.Push(&sink.Item{Type: "t"}) // it has room
			acks.Add(Ack{To: &written, Text: "ok", First: f.Position(), Last: f.Position()})
		}
		if synctest.Sleep(time.Minute); written != 50 {
			t.Errorf("want 50 acknowledgements, got %d", written)
		}
	})
}

type ackCounter int

func (c *ackCounter) WriteAck(string) { *c++ }
