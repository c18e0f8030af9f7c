//go:build e2e

package natslog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/natstest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const onlyEU = `, "subjects": ["orders.eu"]`

// purge deletes messages from the stream.
func (r *rig) purge(options ...jetstream.StreamPurgeOpt) {
	r.t.Helper()
	stream, err := r.js.Stream(r.t.Context(), "ORDERS")
	if err == nil {
		err = stream.Purge(r.t.Context(), options...)
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// restart closes s, and returns a reader that continues from its stored checkpoint.
func (r *rig) restart(s *Stream, fields string) *Stream {
	r.t.Helper()
	s.Close()
	var stored Checkpoint
	raw, err := json.Marshal(s.checkpoint.ForgetRead())
	if err := errors.Join(err, json.Unmarshal(raw, &stored)); err != nil {
		r.t.Fatal(err)
	}
	s = r.open(fields)
	s.Resume(events.Position{Rev: int64(stored.Consumed)}, stored, "")
	return s
}

// poll returns the size of each loss, or -1 if that is unknown, up to the first result that is no loss. It consumes
// nothing.
func (r *rig) poll(s *Stream, limit int) (losses []int) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), testTimeout)
	defer cancel()
	for {
		var counted interface{ CountLost() int }
		switch _, _, err := s.Poll(ctx, limit, events.Position{}); {
		case err == nil:
			return losses
		case !errors.Is(err, eventlog.ErrGap):
			r.t.Fatal(err)
		case errors.As(err, &counted) && counted.CountLost() > 0:
			losses = append(losses, counted.CountLost())
		default:
			losses = append(losses, -1)
		}
	}
}

// A message that is deleted while the caller has it in memory is lost only when the caller stops.
func TestEachLossIsReportedOnce(t *testing.T) {
	t.Parallel()
	for fields, want := range map[string][]int{"": {4, 1}, onlyEU: {-1, -1}} {
		r := newRig(t)
		r.publish("orders.eu", 0, 5)
		s := r.open(fields)
		r.expectEvents(s, 0, 1)
		if r.poll(s, 0); s.checkpoint.Backlog != 4 {
			t.Errorf("%q: the backlog is %d; want 4", fields, s.checkpoint.Backlog)
		}
		r.purge()
		losses := r.poll(s, 0)
		for range 2 {
			s = r.restart(s, fields)
			losses = append(losses, r.poll(s, 0)...)
		}
		if !slices.Equal(losses, want) {
			t.Errorf("%q: the losses are %v; want %v", fields, losses, want)
		}
	}
}

func TestLossBetweenPullsIsReported(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.publish("orders.eu", 0, 5)
	s := r.open(onlyEU)
	r.expectEvents(s, 0, 1)
	r.purge(jetstream.WithPurgeKeep(1))
	if losses := r.poll(s, 1); len(losses) != 1 {
		t.Errorf("the losses are %v; want one loss", losses)
	}
}

func TestLossInTheMiddleOfTheStreamIsReported(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.publish("orders.us", 0, 1)
	r.publish("orders.eu", 1, 3)
	s := r.open(onlyEU)
	r.poll(s, 0)
	r.purge(jetstream.WithPurgeSubject("orders.eu"))
	if losses := r.poll(s, 0); len(losses) != 1 {
		t.Errorf("the losses are %v; want one loss", losses)
	}
}

func TestQuietReaderLosesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.open(onlyEU)
	r.poll(s, 10) // leaves a pull waiting
	r.publish("orders.us", 0, 5)
	r.purge()
	if losses := append(r.poll(s, 0), r.poll(r.restart(s, onlyEU), 0)...); losses != nil {
		t.Errorf("the losses are %v; want none", losses)
	}
}

// A stream with interest retention deletes the messages of other subjects immediately.
func TestPausedReaderOfAnInterestStreamLosesNothing(t *testing.T) {
	t.Parallel()
	r := newRigOn(t, natstest.Start(t))
	config := jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}, Retention: jetstream.InterestPolicy, MaxAge: time.Hour}
	if _, err := r.js.CreateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	s := r.open(onlyEU)
	r.poll(s, 0)
	r.publish("orders.us", 0, 5)
	if losses := r.poll(r.restart(s, onlyEU), 0); losses != nil {
		t.Errorf("the losses are %v; want none", losses)
	}
}

func TestStreamIsIdentifiedByItsMessages(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ recreated, purged bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		r := newRig(t)
		r.publish("orders.eu", 0, 2)
		s := r.open("")
		s.Settled(refs(r.expectEvents(s, 0, 2)))
		s.checkpoint.Consume(2)
		s.checkpoint.Created = s.checkpoint.Created.Add(-time.Hour) // as after the restart of an older server
		s = r.restart(s, "")
		if test.recreated {
			r.recreateStream()
		}
		r.publish("orders.eu", 2, 7)
		if test.purged {
			r.purge(jetstream.WithPurgeSequence(3))
		}
		batch, err := s.Next(t.Context(), 1)
		if errors.Is(err, eventlog.ErrAnother) != test.recreated || !test.recreated && (err != nil || batch[0].ID != "e2") {
			t.Errorf("%+v: got %v, %v; want ErrAnother for a new stream, and otherwise e2", test, refs(batch), err)
		}
	}
}

// consumeAll settles all messages that s has read.
func consumeAll(s *Stream) {
	s.checkpoint.Consume(s.last)
	s.Settled(slices.Collect(maps.Keys(s.unacked)))
}

// Holes from before the reader are no losses, also after restarts. A message that is deleted later is one.
func TestEarlierHolesAreNoLosses(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for i := range 5 {
		r.publish("orders.eu", i, i+1)
		r.publish("orders.us", 100+2*i, 102+2*i)
	}
	r.purge(jetstream.WithPurgeSubject("orders.us"))
	s := r.open("")
	for range 3 {
		if losses := r.poll(s, 1); losses != nil {
			t.Fatalf("the losses are %v; want none", losses)
		}
		consumeAll(s)
		s = r.restart(s, "")
	}
	r.publish("orders.eu", 5, 6)
	r.purge()
	if losses := r.poll(s, 0); !slices.Equal(losses, []int{3}) {
		t.Errorf("the losses are %v; want the 3 unread messages", losses)
	}
}

// A mirror has holes where its own filter, or that of a mirror before it, omits messages.
func TestHolesOfAMirrorAreNoLosses(t *testing.T) {
	t.Parallel()
	for name, source := range map[string]jetstream.StreamSource{
		"filter":    {Name: "ALL", FilterSubject: "orders.eu"},
		"transform": {Name: "ALL", SubjectTransforms: []jetstream.SubjectTransformConfig{{Source: "orders.eu", Destination: "eu"}}},
		"chain":     {Name: "EU"},
	} {
		r := newRigOn(t, natstest.Start(t))
		natstest.CreateStream(t, r.js, "ALL", "orders.>")
		_, euErr := r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "EU", Mirror: &jetstream.StreamSource{Name: "ALL", FilterSubject: "orders.eu"}})
		mirror, err := r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "ORDERS", Mirror: &source})
		if err := errors.Join(euErr, err); err != nil {
			t.Fatal(err)
		}
		publishAfterHole := func(i int) {
			r.publish("orders.us", 100+2*i, 102+2*i)
			r.publish("orders.eu", i, i+1)
			wait.UntilState(t, "the mirror has the message", func() (bool, string) {
				info, err := mirror.Info(t.Context())
				return err == nil && info.State.LastSeq == uint64(3*i+3), fmt.Sprint(info, err)
			})
		}
		s := r.open("")
		r.poll(s, 10) // leaves a pull waiting, without which the first hole may be a deletion
		for i := range 3 {
			if i > 0 {
				s = r.restart(s, "")
			}
			publishAfterHole(i)
			if losses := r.poll(s, 1); losses != nil {
				t.Fatalf("%s: the losses are %v; want none", name, losses)
			}
			consumeAll(s)
		}
		s = r.restart(s, "")
		publishAfterHole(3)
		r.purge()
		if losses := r.poll(s, 0); !slices.Equal(losses, []int{-1}) {
			t.Errorf("%s: the losses after a purge are %v; want one of unknown size", name, losses)
		}
	}
}

// A reader whose pull waits asks the server little, unless a message has arrived or the stream's limits may pass it.
func TestQuietReaderSurveysRarely(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		fields string
		limits jetstream.StreamConfig
		delay  time.Duration
	}{
		"no limits":             {onlyEU, jetstream.StreamConfig{}, maxRest},
		"max_age":               {onlyEU, jetstream.StreamConfig{MaxAge: time.Minute}, time.Minute / 4},
		"max_msgs":              {"", jetstream.StreamConfig{MaxMsgs: 100}, maxRest},
		"max_msgs and subjects": {onlyEU, jetstream.StreamConfig{MaxMsgs: 100}, maxSurveyDelay},
	} {
		r := newRigOn(t, natstest.Start(t))
		test.limits.Name, test.limits.Subjects = "ORDERS", []string{"orders.>"}
		if _, err := r.js.CreateStream(t.Context(), test.limits); err != nil {
			t.Fatal(err)
		}
		s, began := r.open(test.fields), time.Now()
		if r.poll(s, 10); s.nextSurveyAt().Before(began.Add(test.delay)) || time.Until(s.nextSurveyAt()) > test.delay {
			t.Errorf("%s: the next survey is in %v; want %v", name, time.Until(s.nextSurveyAt()), test.delay)
		}
		r.publish("orders.eu", 0, 1)
		if r.expectEvents(s, 0, 1); time.Until(s.nextSurveyAt()) > maxSurveyDelay {
			t.Errorf("%s: after a message, the next survey is in %v; want at most %v", name, time.Until(s.nextSurveyAt()), maxSurveyDelay)
		}
	}
}

// An interest stream skips a message that no consumer wants. It takes the time of that from a coarse clock, so its last
// time can be earlier than the messages before.
func TestEarlyLastTimeIsNoLoss(t *testing.T) {
	t.Parallel()
	for _, isOld := range []bool{false, true} {
		t.Run(fmt.Sprint("checkpoint of 0.6: ", isOld), func(t *testing.T) {
			t.Parallel()
			r := newRigOn(t, natstest.Start(t))
			config := jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}, Retention: jetstream.InterestPolicy}
			if _, err := r.js.CreateStream(t.Context(), config); err != nil {
				t.Fatal(err)
			}
			s := r.open(onlyEU)
			r.poll(s, 0)
			r.publish("orders.eu", 0, 3)
			r.publish("orders.us", 3, 4)
			r.poll(s, 0)
			if c := &s.checkpoint; isOld {
				*c = Checkpoint{Created: c.Created, LastSeq: c.LastSeq, LastTime: c.LastTime, Subjects: c.Subjects}
			}
			r.publish("orders.eu", 4, 5)
			s = r.restart(s, onlyEU)
			if losses := r.poll(s, 1); losses != nil {
				t.Errorf("got the losses %v; want none", losses)
			}
		})
	}
}

// The max_age of a mirror hides no other deletion.
func TestPurgeOfAMirrorWithMaxAgeIsReported(t *testing.T) {
	t.Parallel()
	r := newRigOn(t, natstest.Start(t))
	natstest.CreateStream(t, r.js, "ALL", "orders.>")
	mirror, err := r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "ORDERS", MaxAge: time.Hour, Mirror: &jetstream.StreamSource{Name: "ALL"}})
	if err != nil {
		t.Fatal(err)
	}
	publish := func(from, to int) {
		r.publish("orders.eu", from, to)
		wait.UntilState(t, "the mirror has the messages", func() (bool, string) {
			info, err := mirror.Info(t.Context())
			return err == nil && info.State.LastSeq == uint64(to), fmt.Sprint(info, err)
		})
	}
	publish(0, 1)
	s := r.open("")
	r.poll(s, 1)
	s.checkpoint.Consume(s.last)
	s = r.restart(s, "")
	publish(1, 5)
	r.purge(jetstream.WithPurgeKeep(1))
	if losses := r.poll(s, 0); !slices.Equal(losses, []int{-1}) {
		t.Errorf("the losses are %v; want one of unknown size", losses)
	}
}

// A mirror that was empty when the reader last saw it loses its first messages.
func TestDeletionFromAnEmptyMirrorIsReported(t *testing.T) {
	t.Parallel()
	for _, filter := range []string{"", "orders.eu"} {
		r := newRigOn(t, natstest.Start(t))
		natstest.CreateStream(t, r.js, "ALL", "orders.>")
		mirror, err := r.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "ORDERS", Mirror: &jetstream.StreamSource{Name: "ALL", FilterSubject: filter}})
		if err != nil {
			t.Fatal(err)
		}
		s := r.open("")
		r.poll(s, 0)
		s = r.restart(s, "")
		r.publish("orders.eu", 0, 5)
		wait.UntilState(t, "the mirror has the messages", func() (bool, string) {
			info, err := mirror.Info(t.Context())
			return err == nil && info.State.LastSeq == 5, fmt.Sprint(info, err)
		})
		r.purge(jetstream.WithPurgeKeep(1))
		if losses := r.poll(s, 0); !slices.Equal(losses, []int{-1}) {
			t.Errorf("filter %q: the losses are %v; want one of unknown size", filter, losses)
		}
	}
}
