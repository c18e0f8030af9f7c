package pipeline

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTheNextRunShowsWhatAStopHasLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, f := openMovingFeed(t, plainSocket, oneByOne, silentSink), &movingFeed{}
		old.startReading(40, 0)
		synctest.Sleep(time.Minute)
		old.stopByPlan()
		f.hooks.AddLost(old.hooks.TakeLost())
		f.open(t, plainSocket, oneByOne, healthySink)
		synctest.Sleep(troubleDuration - time.Second)
		if err := f.condition.Load().Err; err == nil || !strings.HasPrefix(err.Error(), "lost 40 messages: the resource had to stop") {
			t.Errorf("want the loss of 40 messages, got %v", err)
		}
		synctest.Sleep(time.Second)
		if err := f.condition.Load().Err; err != nil {
			t.Errorf("want no error after %s, got %v", troubleDuration, err)
		}
		if f.stopByPlan(); f.count.Lost() != 0 || f.hooks.TakeLost() != 0 {
			t.Error("want the loss counted and passed on once, but the second run has done that again")
		}
	})
}

func TestAKeptBufferIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := openMovingFeed(t, plainSocket, oneByOne, silentSink)
		f.startReading(40, 0)
		synctest.Sleep(time.Second)
		if kept, lost := f.stopForEdit().Count, f.hooks.TakeLost(); kept != 40 || lost != 0 {
			t.Errorf("want 40 messages kept and none lost, got %d and %d", kept, lost)
		}
	})
}
