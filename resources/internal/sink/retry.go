package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// A timeout or the status 500 may be caused by one message, by the size of the batch, or by a sink that is down.
// Smaller batches help in the first two cases, but must not mean more requests to a sink that is down. So each retry
// after a delay carries only the first message. Once the sink accepts that, it is known to work, and from then on a
// batch that fails is halved and sent again without a delay:
//
//	1–8 fail … delay … 1 accepted, 2–5 accepted, 6–8 fail, 6–7 fail, 6 accepted, 7 fails … delay … 7 fails …
//
// When retry.give_up ends, only the message that has failed alone is given up. search.go handles the others.
//
// The bulk APIs of OpenSearch and Elasticsearch take pairs of lines, and reject half a pair. So halves have even sizes,
// and if the sink rejects a message that was only split off to test it, pairs take the place of single messages.

// skippedRetries is how many retries are left out after a batch and then its first message have failed, unless on_error
// is block. Their delays are added to the next one. That makes up for the extra attempts in search.go.
const skippedRetries = 3

// batchError marks a failure that a batch with fewer or other messages may not have.
type batchError struct{ error }

func (e batchError) Unwrap() error { return e.error }

func mayConcernBatch(err error) bool { return errors.As(err, new(batchError)) }

// retryState is what a Sink keeps from one batch to the next.
type retryState struct {
	limit    batchLimit
	progress progress
	endDelay atomic.Pointer[context.CancelFunc] // ends the delay before a retry; nil outside one
}

// transfer is the state of one batch until each of its messages is accepted or abandoned.
type transfer struct {
	sink      Sink
	unsent    []Message
	abandoned []Message
	reason    error // for the last of abandoned

	least    int  // the size of the smallest batch: 1, or 2 for pairs
	splitOff bool // a batchError has caused smaller batches, and it is not known yet whether the sink takes single messages

	backoff     pacing.Backoff
	giveUpAt    time.Time // the end of retry.give_up; zero if the batch gets a single attempt
	failed      bool      // an attempt has failed
	suspected   bool      // the last failure was a batchError
	failedAlone bool      // the first of unsent has had a batchError in the smallest batch
	hasWorked   bool      // the sink has accepted a message after a failure
	search      *search   // nil until a message has failed alone for retry.give_up
}

// run sends t.unsent until nothing is left. The error is the cause of ctx.
func (t *transfer) run(ctx context.Context) error {
	for len(t.unsent) > 0 {
		limit.PaceStep(ctx)
		if err := fence.Cause(ctx); err != nil {
			return err
		}
		n := t.chooseSize()
		err := t.sink.attempt(ctx, t.unsent[:n])
		if err == nil {
			t.recordSuccess(n)
			continue
		}
		if err := fence.Cause(ctx); err != nil {
			return err
		}
		t.failed = true
		if refusal, ok := err.(*refusalError); ok { //nolint:errorlint // it is never wrapped
			t.recordRefusal(n, refusal)
		} else if delay := t.recordFailure(n, err); delay > 0 {
			t.sink.awaitRetry(ctx, delay, nil)
		}
	}
	return nil
}

// chooseSize returns the number of messages for the next attempt.
func (t *transfer) chooseSize() int {
	n := min(len(t.unsent), t.sink.retries.limit.size)
	switch {
	case t.suspected && !t.hasWorked, t.search != nil && t.search.offset > 0:
		return min(n, t.least)
	case t.search != nil:
		return countAscending(t.unsent[:n])
	}
	return n
}

// recordSuccess removes the first n messages, which the sink has accepted.
func (t *transfer) recordSuccess(n int) {
	t.sink.onAttempt(nil)
	t.sink.retries.limit.recordSuccess(n)
	if t.failedAlone { // neither its size nor its content was the cause
		t.sink.retries.limit = newBatchLimit(t.sink.spec.Batch.Max)
	}
	if t.failed && (n > 1 || !isGap(t.unsent[0])) { // a receiver may ignore gaps
		t.hasWorked = true
		t.backoff.Reset()
	}
	t.unsent, t.splitOff = t.unsent[n:], t.splitOff && n > 1
	t.recordProgress()
}

// recordProgress gives the unsent messages a new start, after the sink has accepted those before them.
func (t *transfer) recordProgress() {
	t.failedAlone = false
	t.renewDeadline()
	if t.search != nil {
		t.search.beginRound()
	}
}

// renewDeadline lets retry.give_up begin now.
func (t *transfer) renewDeadline() {
	if len(t.unsent) > 0 && !t.giveUpAt.IsZero() {
		t.giveUpAt = time.Now().Add(time.Duration(t.sink.spec.Retry.GiveUp))
	}
}

// recordRefusal abandons the refused ones of the first n messages. If the sink has not named them, it halves the batch.
func (t *transfer) recordRefusal(n int, e *refusalError) {
	t.sink.onAttempt(nil)
	switch batch := &t.sink.retries.limit; {
	case e.messages != nil:
		t.unsent = slices.Concat(e.messages, e.untried, t.unsent[n:])
		t.abandonFirst(len(e.messages), e.err)
	case n > 1:
		t.least = 1
		batch.recordFailure(n, t.least)
	case t.splitOff:
		t.least, batch.size = 2, max(batch.size, 2)
	default:
		batch.recordSuccess(n)
		t.abandonFirst(n, e.err)
	}
	t.splitOff = false
}

// recordFailure handles a failed attempt with the first n messages, and returns the delay before the next one.
func (t *transfer) recordFailure(n int, err error) time.Duration {
	affected := len(t.unsent)
	if e, ok := err.(*partialError); ok { //nolint:errorlint // it is never wrapped
		t.unsent = slices.Concat(e.messages, e.untried, t.unsent[n:])
		if len(t.unsent) < affected && mayConcernBatch(e.err) {
			t.hasWorked = true
			t.backoff.Reset()
			t.recordProgress()
		}
		n, affected, err = len(e.messages), len(e.messages), e.err
	}
	t.suspected = mayConcernBatch(err)
	t.sink.onAttempt(t.addHint(n, err))
	if t.suspected {
		t.sink.retries.limit.recordFailure(n, t.least)
		t.splitOff, t.failedAlone = t.splitOff || n > t.least, t.failedAlone || n <= t.least
		if n > t.least && (t.hasWorked || t.search != nil) {
			return 0
		}
	}
	if t.search != nil {
		return t.continueSearch(n, err)
	}
	delay := max(t.advanceBackoff(), retryAfter(err))
	switch left := time.Until(t.giveUpAt); {
	case t.sink.spec.OnError == errorBlock:
		return delay
	case left > 0:
		return min(delay, left)
	case t.giveUpAt.IsZero(), !t.suspected && !t.failedAlone:
		t.abandonFirst(affected, t.explainGiveUp(err))
	case t.failedAlone:
		t.abandonFirst(min(n, t.least), t.explainGiveUp(err))
		t.beginSearch()
	}
	return 0
}

// explainGiveUp returns the reason for messages whose last attempt has failed with err.
func (t *transfer) explainGiveUp(err error) error {
	return fmt.Errorf("not accepted within %s (retry.give_up): %w", time.Duration(t.sink.spec.Retry.GiveUp), err)
}

// addHint adds the remedy to the error of an attempt with n messages, if one message may be blocking the feed.
func (t *transfer) addHint(n int, err error) error {
	if n > t.least || !t.suspected || t.backoff.Failures == 0 || t.sink.spec.OnError != errorBlock || !errors.As(err, new(*responseError)) {
		return err
	}
	return fmt.Errorf("%w; if the receiver refuses only message %s, set sink.on_error to dead_letter or drop", err, t.unsent[0].ID)
}

// advanceBackoff counts a failure, and returns the delay after it.
func (t *transfer) advanceBackoff() time.Duration {
	delay, spec := t.backoff.Next(0), t.sink.spec
	if t.backoff.Failures == 2 && t.suspected && !t.hasWorked && spec.OnError != errorBlock && spec.Batch.Max > 1 {
		for range skippedRetries {
			delay += t.backoff.Next(0)
		}
	}
	return delay
}

// abandonFirst moves the first n messages of t.unsent to t.abandoned.
func (t *transfer) abandonFirst(n int, reason error) {
	t.abandoned, t.unsent, t.reason = append(t.abandoned, t.unsent[:n]...), t.unsent[n:], reason
	t.failedAlone = false
	if s := t.search; s != nil && s.offset >= len(t.unsent) { // the round is back at its first message
		s.offset = 0
	}
}

// awaitRetry waits for delay, and reports whether a retry is due. It is not if ctx ends or interrupt is closed first.
func (s Sink) awaitRetry(ctx context.Context, delay time.Duration, interrupt <-chan struct{}) (due bool) {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	wait, end := context.WithCancel(context.Background())
	defer end()
	s.retries.endDelay.Store(&end)
	defer s.retries.endDelay.Store(nil)
	select {
	case <-timer.C:
	case <-wait.Done():
	case <-interrupt:
		return false
	case <-ctx.Done():
		return false
	}
	if t, ok := s.target.(*httpTarget); ok && wait.Err() != nil {
		t.retryAt = time.Time{} // an operator or a stop overrules Retry-After
	}
	return true
}

// retryNow drops the run's access tokens, and ends the delay of awaitRetry. It may be called from any goroutine, and
// does not block.
func (s Sink) retryNow() {
	s.tokens.InvalidateAll()
	s.retries.endBackoff()
}

// endBackoff ends the delay of awaitRetry, and reports whether there was one.
func (r *retryState) endBackoff() bool {
	end := r.endDelay.Swap(nil)
	if end != nil {
		(*end)()
	}
	return end != nil
}
