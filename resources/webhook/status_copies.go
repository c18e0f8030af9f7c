package webhook

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// Limits for the copies of one run.
const (
	maxPublishingCopies = 128       // half a batch of the node's notices
	maxPostingCopies    = 32        // half the connections that a host has at first
	maxPendingCopyBytes = 128 << 20 // of the unfinished copies for one destination
	maxDeferredCopies   = 50_000    // that wait beyond those bytes, without their data
	copyOverhead        = 8 << 10   // bytes that a copy counts beside its data, for its goroutine
)

// copier sends the copies of one run's dead letters. Each destination has its own queue, so that one that hangs doesn't
// hold up the other.
type copier struct {
	*scope
	toTopic, toURL copyQueue
	target         httpclient.Target
	client         *httpclient.Client // nil without dead_letter.url
}

// deadCopy is the copy of a dead letter.
type deadCopy struct {
	events.Event
	replaces string // the dead letter's ref, if the copy has all of its data
}

// copyQueue bounds the copies for one destination.
type copyQueue struct {
	slots limit.Slots // a copy holds a slot only during an attempt

	mu           sync.Mutex
	pendingBytes int64      // of the running tasks
	deferred     []copyTask // wait for room, oldest first
}

// copyTask sends one copy, which takes size bytes while it runs.
type copyTask struct {
	size int64
	run  func(context.Context)
}

func newCopier(sc *scope) *copier {
	c := &copier{scope: sc}
	c.toTopic.slots, c.toURL.slots = limit.NewSlots(maxPublishingCopies), limit.NewSlots(maxPostingCopies)
	if sc.spec.DeadLetter.URL != "" {
		c.target = sc.spec.copyTarget()
		c.client = sc.env.HTTP.Open(&c.target, sc.spec.Network, time.Duration(sc.spec.ConnectTimeout), sc.tokens)
	}
	return c
}

// copyDeadLetter sends a copy of a dead letter to dead_letter.topic and dead_letter.url, if they are set, on other
// goroutines. The dead letter stays in the ledger. A withheld event has no copy. One that can't be read is copied
// without its data, if the spec is known to select it.
func (c *copier) copyDeadLetter(d *delivery) {
	s := c.spec.DeadLetter
	if s.Topic == "" && s.URL == "" || d.match == matchNone {
		return
	}
	n := notice.Data{State: string(Dead), Since: time.Now().UTC(), Reason: d.deadReason, Event: eventName(d.ref)}
	dead := candidate{d.ref, d.match}
	build := func(ctx context.Context) (deadCopy, bool) { return c.buildCopy(ctx, dead, n) }
	c.startTask(func(ctx context.Context) {
		e, ok := build(ctx)
		if ok && s.Topic != "" {
			c.startCopy(&c.toTopic, e, build, c.publishCopy)
		}
		if ok && s.URL != "" {
			c.startCopy(&c.toURL, e, build, c.postCopy)
		}
	})
}

// buildCopy reads a dead letter's event, and returns its copy, if it has one. n lacks the event's type and data.
func (c *copier) buildCopy(ctx context.Context, dead candidate, n notice.Data) (built deadCopy, ok bool) {
	switch e, err := c.spec.readSelected(ctx, c.source.Get, dead); {
	case err == nil:
		n.Type, n.Data = e.Type, expr.ParseData(e.Data)
		if c.spec.Source.jetstream != nil && utf8.Valid(e.Data) {
			built.replaces = dead.ref
		}
	case errors.Is(err, errWithheld):
		return built, false
	case !c.spec.hasSelected(dead):
		c.runLogger().Warn("a dead letter was not copied, because the spec may not select it",
			"event", dead.ref, "err", c.tokens.Secrets.HideError(err))
		return built, false
	}
	built.Event = notice.NewEvent(c.claim.Key, c.spec.DeadLetter.Topic, notice.DeadLetter, c.claim.Key.ID+"_"+dead.ref, n)
	return built, true
}

// reportCopied tells the loop that a stream no longer has the only copy of a dead letter, because e was accepted.
func (c *copier) reportCopied(e deadCopy) {
	if e.replaces == "" {
		return
	}
	select {
	case c.copied <- e.replaces:
	case <-c.abandoned:
	}
}

// startTask calls task on a new goroutine. The context of task outlasts a stop by timeouts.NoticeFlush, so that waiting
// copies can finish, but never outlasts the claim.
func (c *copier) startTask(task func(context.Context)) {
	c.group.Go(func() {
		ctx, cancel := fence.WithCancel(c.claim.Held)
		defer cancel()
		defer context.AfterFunc(c.ctx, func() { time.AfterFunc(timeouts.NoticeFlush.Duration(), cancel) })()
		task(ctx)
	})
}

// startCopy passes e to send on a new goroutine. If q has no room for e, the copy waits without its data, and build
// returns it again when there is room. If too many wait like that, startCopy logs a warning.
func (c *copier) startCopy(q *copyQueue, e deadCopy, build func(context.Context) (deadCopy, bool), send func(context.Context, deadCopy)) {
	size := min(int64(len(e.Data)+copyOverhead), maxPendingCopyBytes)
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.pendingBytes+size <= maxPendingCopyBytes:
		c.runCopy(q, copyTask{size, func(ctx context.Context) { send(ctx, e) }})
	case len(q.deferred) < maxDeferredCopies:
		q.deferred = append(q.deferred, copyTask{size, func(ctx context.Context) {
			if again, ok := build(ctx); ok {
				send(ctx, again)
			}
		}})
	default:
		c.runLogger().Warn("a dead letter was not copied, because too many copies are waiting", "id", e.ID)
	}
}

// runCopy runs task on a new goroutine, and then starts the deferred tasks that fit. The caller holds q.mu.
func (c *copier) runCopy(q *copyQueue, task copyTask) {
	q.pendingBytes += task.size
	c.startTask(func(ctx context.Context) {
		task.run(ctx)
		q.mu.Lock()
		defer q.mu.Unlock()
		q.pendingBytes -= task.size
		if len(q.deferred) > 0 && c.ctx.Err() != nil { // each new task would prolong the stop
			c.runLogger().Warn("dead letters were not copied, because the webhook has stopped", "copies", len(q.deferred))
			q.deferred = nil
		}
		for len(q.deferred) > 0 && q.pendingBytes+q.deferred[0].size <= maxPendingCopyBytes {
			c.runCopy(q, q.deferred[0])
			q.deferred[0] = copyTask{}
			q.deferred = q.deferred[1:]
		}
	})
}

// publishCopy waits for a slot, and publishes a copy of a dead letter to dead_letter.topic.
func (c *copier) publishCopy(ctx context.Context, e deadCopy) {
	release, err := c.toTopic.slots.Acquire(ctx)
	if err == nil {
		defer release()
		err = c.notifier.PublishEvent(ctx, e.Event)
	}
	if err != nil {
		c.runLogger().Warn("a notice was not published", "topic", e.Topic, "type", e.Type, "err", err)
		return
	}
	c.reportCopied(e)
}

// postCopy posts a copy of a dead letter to dead_letter.url, with up to ten attempts. A stopping run doesn't retry.
func (c *copier) postCopy(ctx context.Context, e deadCopy) {
	backoff := pacing.Backoff{Initial: time.Second, Max: time.Minute}
	for range 10 {
		err := c.postOnce(ctx, e.Event)
		if err == nil {
			c.reportCopied(e)
			return
		}
		c.runLogger().Warn("a copy of a dead letter was not accepted", "to", httpx.RedactURL(c.spec.copies.URL.Outline), "err", c.tokens.Secrets.HideError(err))
		if fence.Wait(c.ctx, backoff.Next(0)) != nil {
			return
		}
	}
}

// postOnce waits for a slot, posts e within the spec's timeout, and returns an error unless the response accepts it.
func (c *copier) postOnce(ctx context.Context, e events.Event) error {
	release, err := c.toURL.slots.Acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := c.sender.withTimeout(ctx)
	defer cancel()
	header := http.Header{"Content-Type": {"application/json"}}
	c.sender.setDefaultAgent(header, c.spec.copies.Headers)
	fill := func(h http.Header, token string) (string, error) {
		return c.spec.newFiller(exprEnv{}, token, c.tokens.Secrets).FillRequest(c.spec.copies, h, c.target.Method, e.Data)
	}
	response, err := c.client.Post(ctx, httpclient.Message{ID: e.ID, Header: header, Body: e.Data, Fill: fill})
	if err == nil && !response.Accepted {
		err = fmt.Errorf("the receiver answered %d", response.Status)
	}
	return err
}
