package webhook

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// checkNotices says what is wrong with where notices go. A webhook must not deliver its own notices: failing to would
// make more of them.
func (s *spec) checkNotices() error {
	var errs []error
	for field, topic := range map[string]string{"notify.topic": s.Notify.Topic, "dead_letter.topic": s.DeadLetter.Topic} {
		if topic == "" {
			continue
		}
		own := matchAny(s.Topics, topic)
		errs = append(errs,
			notice.CheckTopic(field, topic),
			resources.WrongIf(own, field, "is one of this webhook's own topics; name another one"))
	}
	if s.DeadLetter.URL != "" {
		errs = append(errs, s.CheckURL(&s.Network, "dead_letter.url", s.DeadLetter.URL))
	}
	return errors.Join(errs...)
}

// turned logs that a webhook has begun to fail. It publishes that it is disabled, or delivers again after it had failed
// for a while.
func (h *heldHook) turned(failing bool, since time.Time, o outcome, now time.Time) {
	h.unauthorized = o.status == http.StatusUnauthorized || o.status == http.StatusForbidden || errors.Is(o.err, tokens.ErrRefused)
	switch {
	case h.lane.disabled != nil:
		if !h.toldOff {
			h.toldOff = true
			h.logged().Error("the webhook is disabled", "err", h.lane.disabled.Reason)
			h.notifyDisabled()
		}
	case h.lane.pacer.failures > 0:
		if !failing {
			h.logged().Warn("the webhook delivers nothing for now", "err", o.err)
		}
	case o.verdict != delivered: // throttled, which is neither a failure nor a recovery
	case h.toldFailing || !since.IsZero() && now.Sub(since) >= time.Duration(h.spec.Breaker.OpenFor): // by a holder before
		h.toldFailing = false
		h.logged().Info("the webhook delivers again", "since", since)
		h.notices.Add(notice.Recovered, notice.Data{State: stateReady, Since: since})
	default: // an earlier run may have published a failure
		h.notices.Add(notice.Recovered, notice.Data{State: stateReady})
	}
}

// notifyDisabled queues a notice if the webhook is disabled.
func (h *heldHook) notifyDisabled() {
	if off := h.lane.disabled; off != nil {
		h.notices.Add(notice.Disabled, notice.Data{State: stateDisabled, Since: off.Since, Reason: off.Reason})
	}
}

// tellFailing publishes that the webhook has failed for a while, and returns when to call it next; zero: never.
func (h *heldHook) tellFailing(now time.Time) (at time.Time) {
	p := &h.lane.pacer
	if p.failures == 0 || h.lane.disabled != nil {
		return time.Time{}
	}
	if at = p.failingSince.Add(time.Duration(h.spec.Breaker.OpenFor)); !p.isOpen() && now.Before(at) {
		return at
	}
	h.toldFailing = true
	d := notice.Data{State: stateFailing, Since: p.failingSince, Reason: h.lane.lastErr.Error()}
	h.notices.Add(notice.Failing, d)
	if h.unauthorized {
		h.notices.Add(notice.AuthFailed, d)
	}
	return time.Time{}
}

// tellFallen logs that dead letters were deleted because there were too many. The status shows it until there is room
// again.
func (h *heldHook) tellFallen() {
	n, most := h.lane.numEvicted, h.spec.DeadLetter.Max
	if len(h.lane.deadLetters) < most {
		h.fallen = 0
	}
	if n == 0 {
		return
	}
	h.lane.numEvicted = 0
	h.fallen += n
	h.logged().Error("dead letters were deleted, since dead_letter.max allows no more", "deleted", n, "max", most)
	h.meter.Gap()
}

// copyDead has a copy of a dead letter sent where the spec says. The letter itself stays on record.
func (h *heldHook) copyDead(d *delivery) {
	s := h.spec.DeadLetter
	if s.Topic == "" && s.URL == "" {
		return
	}
	n := notice.Data{State: string(Dead), Since: time.Now().UTC(), Reason: d.deadReason, Event: eventName(d.ref)}
	ref := d.ref
	h.group.Go(func() {
		if e, err := h.source.Get(h.ctx, ref); err == nil {
			n.Type, n.Data = e.Type, resources.ParseData(e.Data)
		}
		e := notice.NewEvent(h.claim.Key, s.Topic, notice.DeadLetter, h.claim.Key.ID+"_"+ref, n)
		if s.Topic != "" {
			if err := h.notifier.PublishEvent(h.ctx, e); err != nil && resources.Cause(h.ctx) == nil {
				h.logged().Warn("a notice was not published", "topic", e.Topic, "type", e.Type, "err", err)
			}
		}
		if s.URL != "" {
			h.postCopy(e)
		}
	})
}

// copyTarget is where copies of dead letters are posted. Headers and credentials are for the webhook's own receiver.
func (s *spec) copyTarget() post.Target {
	target := post.DefaultTarget()
	own, err := url.Parse(s.URL)
	to, copyErr := url.Parse(s.DeadLetter.URL)
	if err == nil && copyErr == nil && post.SameOrigin(own, to) {
		target.Endpoint = s.Endpoint
	}
	target.URL, target.Signing = s.DeadLetter.URL, s.Signing
	return target
}

// postCopy posts a copy of a dead letter, a few times if need be.
func (h *heldHook) postCopy(e events.Event) {
	patience := resources.Backoff{Initial: time.Second, Max: time.Minute}
	target := h.spec.copyTarget()
	poster := h.clients.Open(&target, h.spec.Network, time.Duration(h.spec.ConnectTimeout)).UseTokens(h.tokens)
	header := http.Header{"Content-Type": {"application/json"}, "User-Agent": {h.agent}}
	for range 10 {
		err := h.postOnce(poster, post.Message{ID: e.ID, Header: header.Clone(), Body: e.Data})
		if err == nil {
			return
		}
		h.logged().Warn("a copy of a dead letter was not taken", "to", resources.RedactURL(target.URL), "err", err)
		if resources.Wait(h.ctx, patience.Next(0)) != nil {
			return
		}
	}
}

func (h *heldHook) postOnce(poster *post.Poster, m post.Message) error {
	ctx, cancel := context.WithTimeout(h.ctx, time.Duration(h.spec.Timeout))
	defer cancel()
	answer, err := poster.Post(ctx, m)
	if err == nil && !answer.Accepted {
		err = fmt.Errorf("it answered %d", answer.Status)
	}
	return err
}
