package webhook

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/feed/notice"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// Limits for the copies of one run.
const (
	maxPublishingCopies = 128       // half a batch of the node's notices
	maxPostingCopies    = 32        // half the connections that a host has at first
	maxPendingCopyBytes = 128 << 20 // of the unfinished copies for one destination
	copyOverhead        = 8 << 10   // bytes that a copy counts beside its data, for its goroutine
)

// copier sends the copies of one run's dead letters. Each destination has its own queue, so that one that hangs doesn't
// hold up the other.
type copier struct {
	*scope
	toTopic, toURL copyQueue
	target         post.Target
	poster         *post.Poster // nil without dead_letter.url
}

// copyQueue bounds the copies for one destination.
type copyQueue struct {
	slots        limit.Slots // a copy holds a slot only during an attempt
	pendingBytes atomic.Int64
}

func newCopier(sc *scope) *copier {
	c := &copier{scope: sc}
	c.toTopic.slots, c.toURL.slots = limit.NewSlots(maxPublishingCopies), limit.NewSlots(maxPostingCopies)
	if sc.spec.DeadLetter.URL != "" {
		c.target = sc.spec.copyTarget()
		c.poster = sc.clients.Open(&c.target, sc.spec.Network, time.Duration(sc.spec.ConnectTimeout)).UseTokens(sc.tokens)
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
	c.startTask(func(ctx context.Context) {
		// The read can't wait for a slot: a JetStream work queue deletes the event when it is acknowledged.
		switch e, err := c.spec.readSelected(ctx, c.source.Get, dead); {
		case err == nil:
			n.Type, n.Data = e.Type, resources.ParseData(e.Data)
		case errors.Is(err, errWithheld):
			return
		case !c.spec.hasSelected(dead):
			c.runLogger().Warn("a dead letter was not copied, because the spec may not select it", "event", dead.ref, "err", c.tokens.Secrets.HideError(err))
			return
		}
		e := notice.NewEvent(c.claim.Key, s.Topic, notice.DeadLetter, c.claim.Key.ID+"_"+dead.ref, n)
		if s.Topic != "" {
			c.startCopy(&c.toTopic, e, c.publishCopy)
		}
		if s.URL != "" {
			c.startCopy(&c.toURL, e, c.postCopy)
		}
	})
}

// startTask calls task on a new goroutine. The context of task outlasts a stop by timeouts.NoticeFlush, so that waiting
// copies can finish, but never outlasts the claim.
func (c *copier) startTask(task func(context.Context)) {
	c.group.Go(func() {
		ctx, cancel := resources.WithCancel(c.claim.Held)
		defer cancel()
		defer context.AfterFunc(c.ctx, func() { time.AfterFunc(timeouts.NoticeFlush.Duration(), cancel) })()
		task(ctx)
	})
}

// startCopy passes e to send on a new goroutine, or logs a warning if q is full.
func (c *copier) startCopy(q *copyQueue, e events.Event, send func(context.Context, events.Event)) {
	size := int64(len(e.Data) + copyOverhead)
	if q.pendingBytes.Add(size) > maxPendingCopyBytes {
		q.pendingBytes.Add(-size)
		c.runLogger().Warn("a dead letter was not copied, because too many copies are waiting", "id", e.ID)
		return
	}
	c.startTask(func(ctx context.Context) {
		defer q.pendingBytes.Add(-size)
		send(ctx, e)
	})
}

// publishCopy waits for a slot, and publishes a copy of a dead letter to dead_letter.topic.
func (c *copier) publishCopy(ctx context.Context, e events.Event) {
	release, err := c.toTopic.slots.Acquire(ctx)
	if err == nil {
		defer release()
		err = c.notifier.PublishEvent(ctx, e)
	}
	if err != nil {
		c.runLogger().Warn("a notice was not published", "topic", e.Topic, "type", e.Type, "err", err)
	}
}

// copiesToReceiver reports whether dead_letter.url has the same origin as the webhook's receiver.
func (s *spec) copiesToReceiver() bool {
	own, err := url.Parse(s.URL)
	to, copyErr := url.Parse(s.DeadLetter.URL)
	return err == nil && copyErr == nil && post.SameOrigin(own, to)
}

// copyTarget returns the target for copies of dead letters. It has the webhook's headers and credentials only if
// copiesToReceiver is true.
func (s *spec) copyTarget() post.Target {
	target := post.DefaultTarget()
	if s.copiesToReceiver() {
		target.Endpoint = s.Endpoint
	}
	target.URL, target.Signing = s.DeadLetter.URL, s.Signing
	return target
}

// postCopy posts a copy of a dead letter to dead_letter.url, with up to ten attempts. A stopping run doesn't retry.
func (c *copier) postCopy(ctx context.Context, e events.Event) {
	backoff := resources.Backoff{Initial: time.Second, Max: time.Minute}
	for range 10 {
		err := c.postOnce(ctx, e)
		if err == nil {
			return
		}
		c.runLogger().Warn("a copy of a dead letter was not accepted", "to", resources.RedactURL(c.target.URL), "err", c.tokens.Secrets.HideError(err))
		if resources.Wait(c.ctx, backoff.Next(0)) != nil {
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
	c.sender.setDefaultAgent(header, &c.target)
	fill := func(h http.Header, token string) (string, error) {
		return c.spec.newFiller(exprEnv{}, token, c.tokens.Secrets).FillTarget(&c.spec.copies, h, c.target.Method, e.Data)
	}
	response, err := c.poster.Post(ctx, post.Message{ID: e.ID, Header: header, Body: e.Data, Fill: fill})
	if err == nil && !response.Accepted {
		err = fmt.Errorf("the receiver answered %d", response.Status)
	}
	return err
}
