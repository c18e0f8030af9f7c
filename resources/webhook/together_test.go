package webhook

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// An intent waits for a connection: what is on record when the node dies is in doubt.
func TestAnIntentWaitsForAConnection(t *testing.T) {
	t.Parallel()
	const connections, together = 256, 16 // to one host, and what one webhook gets of them at a time
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var came atomic.Int64
	full, answer := make(chan struct{}), make(chan struct{})
	rec := newReceiver(t, func(http.ResponseWriter, *http.Request) {
		if came.Add(1) == connections-together+1 {
			close(full)
		}
		<-answer
	})
	r.publish(0, 100)
	ids := []string{"a", "b", "c"}
	for _, id := range ids {
		r.hold(id, rec.URL, `, "concurrency": 100`)
	}
	select {
	case <-full:
	case <-r.ctx.Done():
		t.Errorf("only %d requests are under way", came.Load())
	}
	intents := 0
	for _, id := range ids {
		_, c := r.ledger(id)
		intents += len(c.Flight)
	}
	if intents > connections {
		t.Errorf("%d intents are on record for %d connections", intents, connections)
	}
	close(answer)
	for _, id := range ids {
		r.awaitSettled(id, 99)
	}
	for id, n := range rec.counts() {
		if n != len(ids) {
			t.Errorf("%s came %d times; want once to each", id, n)
		}
	}
}

// Webhooks that wait for their first connection get one each, and use it though others still wait.
func TestEachWebhookBeginsBeforeAnyCatchesUp(t *testing.T) {
	s := senderTo(t, "http://127.0.0.1:1", "")
	others := s.poster.Places()
	for others.Count() < 256 {
		others.Ask(1)
	}
	var loops []*loop
	for range 3 {
		lp := newLoop(&scope{spec: s.spec}, s.poster.Places())
		for _, ref := range []string{"a", "b", "c", "d"} {
			lp.lane.queue = append(lp.lane.queue, &delivery{ref: ref})
		}
		lp.admission.admitWithConns(lp.lane, time.Now())
		loops = append(loops, lp)
	}
	for i, lp := range loops {
		others.Keep(others.Count() - 1)
		select {
		case <-lp.admission.connsGranted():
			lp.admission.acceptConns()
		default:
		}
		if begun, _ := lp.admission.admitWithConns(lp.lane, time.Now()); len(begun) != 1 {
			t.Errorf("webhook %d begins %d deliveries with the connection that came free", i, len(begun))
		}
	}
}

// An outcome waits for those of other attempts, but no longer than it takes to write it down.
func TestOutcomesAreGathered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := defaultSpec()
		lp := newLoop(&scope{Runner: New(Options{}), spec: &s, claim: cluster.Claim{Held: t.Context()}}, &post.Places{})
		lp.writer.hasNewResult, lp.writer.lastDuration, lp.workers.busy = true, 10*time.Millisecond, 3
		end := func(ref string) { lp.results <- attemptResult{delivery: &delivery{ref: ref}, unsentErr: errTest} }
		time.AfterFunc(4*time.Millisecond, func() { end("a") })
		began := time.Now()
		if lp.batchResults(); lp.workers.busy != 2 || time.Since(began) != lp.writer.lastDuration {
			t.Errorf("%d are under way after %v; want that it has waited %v for them, and taken in one", lp.workers.busy, time.Since(began), lp.writer.lastDuration)
		}
		end("b")
		end("c")
		began = time.Now()
		if lp.batchResults(); lp.workers.busy != 0 || time.Since(began) != 0 {
			t.Errorf("%d are under way after %v; want none, at once", lp.workers.busy, time.Since(began))
		}
	})
}
