//go:build e2e

package webhook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/natstest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/metrics/rates"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// streamFixture is a nodeFixture whose webhook delivers a JetStream stream.
type streamFixture struct {
	*nodeFixture
	nats *natstest.Server
	js   jetstream.JetStream
	key  cluster.Key

	specRev int64  // of the next run
	source  string // the "source" or "topics" field of the next run

	mu     sync.Mutex
	posts  map[string]int
	posted chan struct{}
}

func newStreamFixture(t testing.TB) *streamFixture {
	srv := natstest.Start(t)
	s := &streamFixture{
		nodeFixture: newNodeFixture(t), nats: srv, js: srv.JetStream(t), key: cluster.Key{Kind: Kind, ID: "w"}, posts: map[string]int{}, posted: make(chan struct{}, 1000),
	}
	natstest.CreateStream(t, s.js, "ORDERS", "orders.>")
	s.runner.ackWait = time.Second
	s.setSource(srv.URL, `"stream": "ORDERS"`)
	return s
}

// setSource makes the next run read from the server at url.
func (s *streamFixture) setSource(url, fields string) {
	s.source = fmt.Sprintf(`"source": {"type": "jetstream", "url": %q, %s}`, url, fields)
}

// publish publishes messages with ids.
func (s *streamFixture) publish(ids ...string) {
	s.t.Helper()
	for _, id := range ids {
		if _, err := s.js.Publish(s.ctx, "orders.eu", []byte(`{"n":1}`), jetstream.WithMsgID(id)); err != nil {
			s.t.Fatal(err)
		}
	}
}

// recordPost counts a request.
func (s *streamFixture) recordPost(req *http.Request) {
	s.mu.Lock()
	s.posts[req.Header.Get("Webhook-Id")]++
	s.mu.Unlock()
	s.posted <- struct{}{}
}

// awaitPosts waits for n more requests, and returns the total for each event.
func (s *streamFixture) awaitPosts(n int) map[string]int {
	s.t.Helper()
	for ; n > 0; n-- {
		select {
		case <-s.posted:
		case <-s.ctx.Done():
			s.t.Fatalf("%d more POSTs were to come; there are %v", n, s.posts)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.posts
}

// run runs the webhook under a new epoch until end is called. lose ends the claim, as when the node is partitioned.
func (s *streamFixture) run(to, more string) (end, lose func()) {
	s.t.Helper()
	_, port, _ := strings.Cut(strings.TrimPrefix(to, "http://"), ":")
	spec := fmt.Sprintf(`{"url": %q, %s, "network": {"allow_http": true, "ports": [%s]}%s}`, to, s.source, port, more)
	epoch := s.commit(cluster.Op{Path: cluster.ClaimPath(s.key), Value: []byte("{}")})
	held, lost := context.WithCancel(s.ctx)
	ctx, cancel := context.WithCancel(held)
	var running sync.WaitGroup
	running.Go(func() {
		err := s.runner.Run(ctx, cluster.Claim{
			Key: s.key, Spec: []byte(spec), SpecRev: s.specRev, Epoch: epoch, Held: held, Report: func(c cluster.Condition) { s.conditions <- c },
		})
		if !errors.Is(err, context.Canceled) {
			s.t.Errorf("run: %v", err)
		}
	})
	end, lose = func() { cancel(); running.Wait() }, func() { lost(); running.Wait() }
	s.t.Cleanup(end)
	return end, lose
}

// awaitLedger waits until the ledger satisfies ok and the consumer has unacked pending acknowledgements.
func (s *streamFixture) awaitLedger(what string, unacked int, ok func(ledger) bool) (l ledger) {
	s.t.Helper()
	wait.UntilState(s.t, what, func() (bool, string) {
		records, err := state.Load(s.ctx, s.store, s.key)
		if err != nil {
			s.t.Fatal(err)
		}
		if l, err = parseLedger(records); err != nil {
			s.t.Fatal(err)
		}
		n := -1
		if c, err := s.js.Consumer(s.ctx, "ORDERS", "drm-webhook-w"); err == nil {
			n = c.CachedInfo().NumAckPending
		}
		return l.cursor != nil && ok(l) && n == unacked, fmt.Sprintf("%d acks are missing; the ledger is %+v", n, l)
	})
	return l
}

// New events of a stream are delivered once each, and acknowledged when the outcome is stored.
func TestDeliversAStream(t *testing.T) {
	t.Parallel()
	s := newStreamFixture(t)
	s.publish("e0")
	r := newReceiver(t, func(_ http.ResponseWriter, req *http.Request) { s.recordPost(req) })
	s.run(r.URL, "")
	s.awaitLedger("begins", 0, func(l ledger) bool { return l.cursor.At.Rev == 1 && l.cursor.Source == s.nats.URL+"/ORDERS" })
	var ids []string
	for i := range 30 {
		ids = append(ids, fmt.Sprint("e", i+1))
	}
	s.publish(ids...)
	posts := s.awaitPosts(len(ids))
	s.awaitLedger("delivered", 0, func(l ledger) bool { return l.cursor.At.Rev == 31 && len(l.cursor.Flight) == 0 })
	for _, id := range ids {
		if posts[id] != 1 {
			t.Errorf("%d POSTs of %s", posts[id], id)
		}
	}
	if len(posts) != len(ids) {
		t.Errorf("POSTs of %v", posts)
	}
}

// The range that a recreated webhook shows as skipped has exactly the messages that it has not sent.
func TestSkippedRangeOfAStream(t *testing.T) {
	t.Parallel()
	s := newStreamFixture(t)
	r := newReceiver(t, func(_ http.ResponseWriter, req *http.Request) { s.recordPost(req) })
	for i, missed := range [][]string{nil, {"e1", "e2"}} {
		s.commit(cluster.Op{Path: cluster.ResourcePath(s.key), Delete: true})
		s.publish(missed...)
		s.specRev = s.commit(cluster.Op{Path: cluster.ResourcePath(s.key), Value: []byte("{}")})
		end, _ := s.run(r.URL, "")
		s.awaitLedger("begins", 0, func(l ledger) bool { return l.cursor.Spec == s.specRev })
		s.publish(fmt.Sprint("e", 3*i))
		s.awaitPosts(1)
		s.awaitLedger("delivered", 0, func(l ledger) bool { return l.cursor.At.Rev == int64(3*i+1) && len(l.cursor.Flight) == 0 })
		if i == 0 {
			end()
		}
	}
	d, err := NewOperator(s.store).ReadDeliveries(s.ctx, "w")
	if err != nil || len(d.Skipped) != 1 {
		t.Fatalf("the skipped ranges are %+v, with the error %v; want one", d.Skipped, err)
	}
	replayPositions(s.ctx, t, s.store, d.Skipped[0].After, d.Skipped[0].Until)
	s.publish("e4")
	if posts := s.awaitPosts(3); fmt.Sprint(posts) != "map[e0:1 e1:1 e2:1 e3:1 e4:1]" {
		t.Errorf("the receiver has %v; want each event once", posts)
	}
}

// A holder that loses its claim leaves one event in doubt and another delivered, neither acknowledged. The next holder
// resends neither, although the server redelivers both, and acknowledges the first only after an operator decides. In
// mode at_least_once it resends the first.
func TestJetStreamFailover(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	for mode, again := range map[string]int{modeEffectively: 1, modeOnce: 1, modeAtLeast: 2} {
		t.Run(mode, func(t *testing.T) {
			s := newStreamFixture(t)
			hanging := true
			r := newReceiver(t, func(_ http.ResponseWriter, req *http.Request) {
				s.mu.Lock()
				hang := hanging && req.Header.Get("Webhook-Id") == "e1"
				s.mu.Unlock()
				s.recordPost(req)
				if hang {
					<-req.Context().Done()
				}
			})
			spec := fmt.Sprintf(`, "start": "oldest", "delivery": %q, "retry": {"schedule": ["10ms"]}`, mode)
			s.publish("e0", "e1")
			_, lose := s.run(r.URL, spec)
			s.awaitPosts(2)
			s.awaitLedger("e1 is on its way", 1, func(l ledger) bool { return len(l.cursor.Flight) == 1 })
			lose()
			s.mu.Lock()
			hanging = false
			s.mu.Unlock()
			s.publish("e2")
			end, _ := s.run(r.URL, spec)
			posts := s.awaitPosts(again)
			if again == 1 {
				l := s.awaitLedger("e1 is in doubt", 1, func(l ledger) bool {
					return len(l.entries[doubtDir]) == 1 && l.cursor.At.Rev == 3 && len(l.cursor.Flight) == 0
				})
				for ref := range l.entries[doubtDir] {
					s.commit(cluster.Op{Path: cluster.AskPath(s.key, "1"), Value: fmt.Appendf(nil, `{"do": "drop", "event": %q}`, ref)})
				}
			}
			s.awaitLedger("all is settled", 0, func(l ledger) bool { return len(l.entries[doubtDir])+len(l.cursor.Flight) == 0 && l.cursor.At.Rev == 3 })
			end()
			if posts["e0"] != 1 || posts["e1"] != again || posts["e2"] != 1 {
				t.Errorf("POSTs of %v; want %d of e1", posts, again)
			}
		})
	}
}

// While NATS is down, waiting events use up no attempts and the status shows the cause. Delivery resumes when NATS is
// back.
func TestJetStreamOutage(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	s := newStreamFixture(t)
	answers := make(chan int, 2)
	answers <- http.StatusServiceUnavailable
	answers <- http.StatusOK
	r := newReceiver(t, func(w http.ResponseWriter, req *http.Request) { s.recordPost(req); w.WriteHeader(<-answers) })
	end, _ := s.run(r.URL, `, "start": "oldest", "retry": {"schedule": ["1s"]}`)
	s.publish("e0")
	s.awaitPosts(1)
	s.awaitLedger("e0 waits", 1, func(l ledger) bool { return len(l.entries[waitingDir]) == 1 })
	s.nats.Stop()
	for !strings.Contains(s.awaitState(stateFailing).Err.Error(), "read events: ") {
		// The refusal of e0 is reported first.
	}
	end() // a run that waits for NATS stops immediately
	s.run(r.URL, `, "start": "oldest", "retry": {"schedule": ["1s"]}`)
	s.awaitState(stateFailing)
	s.nats.Start(t)
	s.awaitPosts(1)
	l := s.awaitLedger("delivered", 0, func(l ledger) bool { return len(l.cursor.Flight)+len(l.entries[waitingDir]) == 0 })
	if len(l.entries[deadDir]) > 0 || fence.Cause(s.ctx) != nil {
		t.Errorf("dead letters: %v", l.entries[deadDir])
	}
}

// lookupStream returns a stream with its current info.
func (s *streamFixture) lookupStream(name string) jetstream.Stream {
	s.t.Helper()
	stream, err := s.js.Stream(s.ctx, name)
	if err != nil {
		s.t.Fatal(err)
	}
	return stream
}

func TestQuietWebhookRecoversWithoutAMessage(t *testing.T) {
	t.Parallel()
	s := newStreamFixture(t)
	s.run(newReceiver(t, func(http.ResponseWriter, *http.Request) {}).URL, "")
	s.awaitLedger("begins", 0, func(ledger) bool { return true })
	s.nats.Stop()
	s.awaitState(stateFailing)
	s.nats.Start(t)
	s.awaitState(stateReady)
}

func TestLossDuringAPauseIsReportedOnce(t *testing.T) {
	t.Parallel()
	s := newStreamFixture(t)
	s.setSource(s.nats.URL, `"stream": "ORDERS", "subjects": ["orders.eu"]`)
	r := newReceiver(t, func(_ http.ResponseWriter, req *http.Request) { s.recordPost(req) })
	end, _ := s.run(r.URL, "")
	s.awaitLedger("has seen the stream", 0, func(l ledger) bool { return !l.cursor.Stream.IsZero() })
	end()
	s.publish("e0", "e1")
	if err := s.lookupStream("ORDERS").Purge(s.ctx); err != nil {
		t.Fatal(err)
	}
	end, _ = s.run(r.URL, "")
	s.awaitState(stateMissed)
	end()
	s.run(r.URL, "")
	s.publish("e2")
	if s.awaitPosts(1); s.count.EventGaps() != 1 {
		t.Errorf("%d gaps were reported; want 1", s.count.EventGaps())
	}
}

// The backlog grows although the webhook reads nothing. An excluded event behind a queued one is not acknowledged.
func TestBacklogOfAStalledWebhook(t *testing.T) {
	t.Parallel()
	s := newStreamFixture(t)
	meter := rates.New("a", nil)
	s.runner.env.Meter.Rates, s.runner.ackWait = meter, time.Hour
	s.publish("e0", "e1", "excluded", "e2", "e3") // the first read takes one event, and the second four
	r := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	end, _ := s.run(r.URL, `, "start": "oldest", "concurrency": 1, "ordering": "strict", "filter": "id != 'excluded'"`)
	s.awaitLedger("e0 waits", 5, func(l ledger) bool { return len(l.entries[waitingDir]) == 1 })
	s.publish("e4", "e5", "e6")
	wait.UntilState(t, "the backlog is at least 3", func() (bool, string) {
		n := meter.Of(s.key).Total.Backlog
		return n >= 3 && meter.SumStreamBacklogs() == n, fmt.Sprint(n)
	})
	if end(); meter.SumStreamBacklogs() != 0 {
		t.Errorf("the backlog after the run is %d; want 0", meter.SumStreamBacklogs())
	}
	s.awaitLedger("nothing is acknowledged", 5, func(ledger) bool { return true })
}

func TestConsumerOfAnEarlierSourceIsDeleted(t *testing.T) {
	t.Parallel()
	s := newStreamFixture(t)
	natstest.CreateStream(t, s.js, "BILLS", "bills.>")
	r := newReceiver(t, func(http.ResponseWriter, *http.Request) {})
	runUntil := func(source, want string) {
		end, _ := s.run(r.URL, "")
		defer end()
		wait.UntilState(t, want, func() (bool, string) {
			records, err := state.Load(s.ctx, s.store, s.key)
			l, _ := parseLedger(records)
			var c consumerRecords
			c.restore(records)
			got := fmt.Sprintf("records %d, ORDERS %d, BILLS %d", len(c.earlier),
				s.lookupStream("ORDERS").CachedInfo().State.Consumers, s.lookupStream("BILLS").CachedInfo().State.Consumers)
			return err == nil && l.cursor != nil && l.cursor.Source == source && got == want, got
		})
	}
	runUntil(s.nats.URL+"/ORDERS", "records 1, ORDERS 1, BILLS 0")
	alias := s.nats.URL + "," + s.nats.URL // reaches the same consumer
	s.setSource(alias, `"stream": "ORDERS"`)
	runUntil(alias+"/ORDERS", "records 1, ORDERS 1, BILLS 0")
	s.setSource(s.nats.URL, `"stream": "BILLS"`)
	runUntil(s.nats.URL+"/BILLS", "records 1, ORDERS 0, BILLS 1")
	s.source = `"topics": ["t"]`
	s.commit(cluster.Op{Path: cluster.ResourcePath(s.key), Value: []byte("{}")})
	runUntil("", "records 0, ORDERS 0, BILLS 0")
}

// BenchmarkSources compares topics with a JetStream stream. It measures the rate of publishing events of 1 KiB, 64 at a
// time, and of delivering them with one webhook, 100 at a time in mode effectively_once. Neither etcd nor NATS syncs
// its disk. Run it with -benchtime 3000x.
func BenchmarkSources(b *testing.B) {
	data := append(append([]byte{'"'}, bytes.Repeat([]byte{'x'}, 1022)...), '"')
	b.Run("topics", func(b *testing.B) {
		s := newNodeFixture(b)
		p := eventlog.NewPublisher(s.store)
		benchPublish(b, func() error {
			return p.Publish(s.ctx, []events.Event{{Topic: "t", Data: data}}, false)[0].Err
		})
		benchDeliver(b, func(r *receiver) { s.hold(r, `, "concurrency": 100`, nil) })
	})
	b.Run("stream", func(b *testing.B) {
		s := newStreamFixture(b)
		benchPublish(b, func() error {
			_, err := s.js.Publish(s.ctx, "orders.eu", data)
			return err
		})
		benchDeliver(b, func(r *receiver) { s.run(r.URL, `, "concurrency": 100, "start": "oldest"`) })
	})
}

// benchPublish publishes b.N events, and reports the rate.
func benchPublish(b *testing.B, one func() error) {
	var turn atomic.Int64
	var running sync.WaitGroup
	begin := time.Now()
	for range 64 {
		running.Go(func() {
			for turn.Add(1) <= int64(b.N) {
				if err := one(); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	running.Wait()
	b.ReportMetric(float64(b.N)/time.Since(begin).Seconds(), "published/s")
}

// benchDeliver waits until b.N events have been delivered, and reports the rate.
func benchDeliver(b *testing.B, hold func(*receiver)) {
	var came atomic.Int64
	all := make(chan struct{})
	r := newReceiver(b, func(http.ResponseWriter, *http.Request) {
		if came.Add(1) == int64(b.N) {
			close(all)
		}
	})
	begin := time.Now()
	hold(r)
	select {
	case <-all:
	case <-b.Context().Done():
	case <-time.After(25 * time.Second):
		b.Fatalf("%d of %d events were delivered", came.Load(), b.N)
	}
	b.ReportMetric(float64(b.N)/time.Since(begin).Seconds(), "delivered/s")
}

// NATS returns without the last three messages, and gives their sequences to new ones. Its consumer is lost with them,
// or has outlasted them.
func TestStreamThatHasLostItsEnd(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"", "msgs"} {
		for _, early := range []int{0, 2, 5} { // of the six new messages, those that precede the webhook's return
			t.Run(fmt.Sprint(lost, early), func(t *testing.T) {
				t.Parallel()
				s := newStreamFixture(t)
				r := newReceiver(t, func(_ http.ResponseWriter, req *http.Request) { s.recordPost(req) })
				dir, saved := filepath.Join(s.nats.Options.StoreDir, "jetstream", "$G", "streams", "ORDERS", lost), t.TempDir()
				whileStopped := func(change func() error) {
					s.nats.Stop()
					if err := change(); err != nil {
						t.Fatal(err)
					}
					s.nats.Start(t)
					s.js = s.nats.JetStream(t)
				}
				s.publish("kept0", "kept1", "kept2", "kept3")
				whileStopped(func() error { return os.CopyFS(saved, os.DirFS(dir)) })
				s.publish("lost0", "lost1", "lost2")
				end, _ := s.run(r.URL, `, "start": "oldest"`)
				s.awaitPosts(7)
				s.awaitLedger("has read all", 0, func(l ledger) bool { return l.cursor.At.Rev == 7 && len(l.cursor.Flight) == 0 })
				end()
				whileStopped(func() error { return errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(saved))) })

				ids := []string{"new0", "new1", "new2", "new3", "new4", "new5"}
				s.publish(ids[:early]...)
				s.run(r.URL, `, "start": "oldest"`)
				s.awaitState(stateMissed)
				s.awaitPosts(early)
				s.publish(ids[early:]...)
				if posts := s.awaitPosts(len(ids) - early); len(posts) != 13 || s.count.EventGaps() != 1 {
					t.Errorf("got %v and %d gaps; want each of the 13 messages once, and one gap", posts, s.count.EventGaps())
				}
			})
		}
	}
}

func TestAStreamsDeadLetterThatIsGoneIsNotReplayed(t *testing.T) {
	s := newStreamFixture(t)
	s.publish("a")
	end, _ := s.run(newReceiver(t, respondStatus(http.StatusBadRequest)).URL, `, "start": "oldest", "retry": {"on_status": ["503"]}`)
	defer end()
	s.awaitState(stateFailing)
	stream, err := s.js.Stream(s.ctx, "ORDERS")
	if err == nil {
		err = stream.Purge(s.ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
	o := NewOperator(s.store)
	p := &Plan{id: "w", asks: []Ask{{Do: Replay, All: Dead}}}
	if n, err := o.Execute(s.ctx, p); n != 0 || p.Gone != 1 || err != nil {
		t.Errorf("replayed %d events, and %d are gone (%v); want none, one that is gone, and no error", n, p.Gone, err)
	}
	f, err := o.Find(s.ctx, "w", "a")
	if err != nil || f.State != Dead || !f.Gone {
		t.Errorf("the event is %+v (%v); want a dead letter that is gone", f, err)
	}
	if _, err := o.Execute(s.ctx, &Plan{id: "w", asks: []Ask{{Do: Replay, Event: f.Event}}}); !errors.Is(err, ErrRefused) {
		t.Errorf("the replay by name returned %v; want a refusal", err)
	}
}

func TestAStreamIsDeliveredWithinAnyBudget(t *testing.T) {
	for _, size := range []int64{0, 2000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			s, budget := newStreamFixture(t), footprint.NewBudget(size)
			s.runner.memory = []*footprint.Budget{budget}
			for i := range 40 {
				s.publish(eventID(i))
			}
			rec := newReceiver(t, func(_ http.ResponseWriter, req *http.Request) {
				if free := budget.FindFree(); free < 0 {
					t.Errorf("the reserve is exceeded by %d bytes; want 0", -free)
				}
				s.recordPost(req)
			})
			end, _ := s.run(rec.URL, `, "start": "oldest"`)
			got := len(s.awaitPosts(40))
			if end(); got != 40 || budget.Used() != 0 {
				t.Errorf("%d events arrived, and %d bytes stay charged; want 40 and 0", got, budget.Used())
			}
		})
	}
}

// After an edit of the subjects, neither a waiting message nor one that the consumer delivers again is sent. The two
// subjects map to the same topic.
func TestOtherSubjectsAreWithheld(t *testing.T) {
	t.Parallel()
	s := newStreamFixture(t)
	for _, id := range []string{"waiting", "queued"} {
		if _, err := s.js.Publish(s.ctx, "orders.ä", []byte("{}"), jetstream.WithMsgID(id)); err != nil {
			t.Fatal(err)
		}
	}
	const fields = `, "start": "oldest", "ordering": "strict", "retry": {"schedule": ["1h"]}`
	s.setSource(s.nats.URL, `"stream": "ORDERS", "subjects": ["orders.ä"]`)
	end, _ := s.run(newReceiver(t, respondStatus(http.StatusConflict)).URL, fields)
	s.awaitLedger("one waiting", 2, func(l ledger) bool { return len(l.entries[waitingDir]) == 1 })
	end()
	s.specRev++
	s.setSource(s.nats.URL, `"stream": "ORDERS", "subjects": ["orders.ö"]`)
	rec := newReceiver(t, respondStatus(http.StatusOK))
	s.run(rec.URL, fields)
	l := s.awaitLedger("none waiting", 0, func(l ledger) bool { return len(l.entries[waitingDir]) == 0 })
	if len(rec.counts()) != 0 || len(l.entries[deadDir]) != 1 {
		t.Errorf("want no request and one dead letter, got %v and %v", rec.counts(), l.entries)
	}
}
