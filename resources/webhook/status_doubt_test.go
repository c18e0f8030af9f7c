package webhook

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/notice"
)

func TestDoubtNoticesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newLaneFixture(t, func(s *spec) { s.Concurrency, s.InDoubt, s.Ordering = 10, doubtHold, orderNone })
		b.lane.onFate = func(string, *delivery) {}
		published, failure := 0, errors.New("etcd is full")
		runner := &Runner{env: &kindenv.Env{Log: slog.New(slog.DiscardHandler)}, notifier: notice.NewNotifier(nil, func(context.Context, []events.Event, bool) []events.Receipt {
			if failure == nil {
				published++
			}
			return []events.Receipt{{Err: failure}}
		}, nil)}
		s := &statusReporter{scope: &scope{Runner: runner, ctx: t.Context(), spec: b.lane.spec}, lane: b.lane, notices: &notice.Outbox{}}
		addDoubt := func() {
			b.lane.finishAttempt(b.lane.activateNext(time.Now()), outcome{effect: inDoubt, err: errOrphaned}, time.Now())
		}
		expect := func(when string, within time.Duration, want int) {
			t.Helper()
			end := time.Now().Add(within)
			for at := time.Now(); !at.IsZero() && at.Before(end); synctest.Wait() {
				time.Sleep(time.Until(at))
				at = s.notifyDoubts(time.Now())
			}
			if time.Sleep(time.Until(end)); published != want {
				t.Fatalf("%s: want %d notices in all, got %d", when, want, published)
			}
		}
		addDoubt()
		addDoubt()
		expect("while the topic fails", time.Minute, 0)
		failure = nil
		expect("two doubts", time.Minute, 1)
		addDoubt()
		expect("another within the hour", time.Minute, 1)
		expect("after the hour", 3*time.Hour, 2)
		found, _ := parseLedger([]state.Record{{Name: notifiedName, Value: b.lane.changes[notifiedName][0].Value}})
		s.doubts = doubtReview{notified: found.notified}
		expect("after a move", 3*time.Hour, 2)
		for want := 2; want < 4; want++ {
			b.lane.applyToAll(b.lane.listCandidates(Ask{All: InDoubt}), Drop, nil, time.Now())
			expect("all resolved", time.Second, want)
			addDoubt()
			expect("while an outcome may be reported", doubtDelay, want)
			expect("a new incident", time.Minute, want+1)
		}
		b.lane.spec.InDoubt = doubtProbe
		addDoubt()
		expect("a probe is due", 3*time.Hour, 4)
	})
}
