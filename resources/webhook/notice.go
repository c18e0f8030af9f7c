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

// notifyTransition logs that a webhook has begun to fail. It publishes that it is disabled, or delivers again after it had failed
// for a while.
func (s *statusReporter) notifyTransition(wasFailing bool, since time.Time, o outcome, now time.Time) {
	s.unauthorized = o.status == http.StatusUnauthorized || o.status == http.StatusForbidden || errors.Is(o.err, tokens.ErrRefused)
	switch {
	case s.lane.disabled != nil:
		if !s.notifiedDisabled {
			s.notifiedDisabled = true
			s.runLogger().Error("the webhook is disabled", "err", s.lane.disabled.Reason)
			s.notifyDisabled()
		}
	case s.lane.pacer.failures > 0:
		if !wasFailing {
			s.runLogger().Warn("the webhook delivers nothing for now", "err", o.err)
		}
	case o.verdict != delivered: // throttled, which is neither a failure nor a recovery
	case s.notifiedFailing || !since.IsZero() && now.Sub(since) >= time.Duration(s.spec.Breaker.OpenFor): // by a holder before
		s.notifiedFailing = false
		s.runLogger().Info("the webhook delivers again", "since", since)
		s.notices.Add(notice.Recovered, notice.Data{State: stateReady, Since: since})
	default: // an earlier run may have published a failure
		s.notices.Add(notice.Recovered, notice.Data{State: stateReady})
	}
}

// notifyDisabled queues a notice if the webhook is disabled.
func (s *statusReporter) notifyDisabled() {
	if off := s.lane.disabled; off != nil {
		s.notices.Add(notice.Disabled, notice.Data{State: stateDisabled, Since: off.Since, Reason: off.Reason})
	}
}

// notifyFailing publishes that the webhook has failed for a while, and returns when to call it next; zero: never.
func (s *statusReporter) notifyFailing(now time.Time) (at time.Time) {
	p := s.lane.pacer
	if p.failures == 0 || s.lane.disabled != nil {
		return time.Time{}
	}
	if at = p.failingSince.Add(time.Duration(s.spec.Breaker.OpenFor)); !p.isOpen() && now.Before(at) {
		return at
	}
	s.notifiedFailing = true
	d := notice.Data{State: stateFailing, Since: p.failingSince, Reason: s.lane.lastErr.Error()}
	s.notices.Add(notice.Failing, d)
	if s.unauthorized {
		s.notices.Add(notice.AuthFailed, d)
	}
	return time.Time{}
}

// recordEvictions logs that dead letters were deleted because there were too many. The status shows it until there is room
// again.
func (s *statusReporter) recordEvictions() {
	n, limit := s.lane.numEvicted, s.spec.DeadLetter.Max
	if len(s.lane.deadLetters) < limit {
		s.numEvicted = 0
	}
	if n == 0 {
		return
	}
	s.lane.numEvicted = 0
	s.numEvicted += n
	s.runLogger().Error("dead letters were deleted, since dead_letter.max allows no more", "deleted", n, "max", limit)
	s.meter.Gap()
}

// copyDeadLetter has a copy of a dead letter sent where the spec says. The letter itself stays on record.
func (sc *scope) copyDeadLetter(d *delivery) {
	s := sc.spec.DeadLetter
	if s.Topic == "" && s.URL == "" {
		return
	}
	n := notice.Data{State: string(Dead), Since: time.Now().UTC(), Reason: d.deadReason, Event: eventName(d.ref)}
	ref := d.ref
	sc.group.Go(func() {
		if e, err := sc.source.Get(sc.ctx, ref); err == nil {
			n.Type, n.Data = e.Type, resources.ParseData(e.Data)
		}
		e := notice.NewEvent(sc.claim.Key, s.Topic, notice.DeadLetter, sc.claim.Key.ID+"_"+ref, n)
		if s.Topic != "" {
			if err := sc.notifier.PublishEvent(sc.ctx, e); err != nil && resources.Cause(sc.ctx) == nil {
				sc.runLogger().Warn("a notice was not published", "topic", e.Topic, "type", e.Type, "err", err)
			}
		}
		if s.URL != "" {
			sc.postCopy(e)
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
func (sc *scope) postCopy(e events.Event) {
	backoff := resources.Backoff{Initial: time.Second, Max: time.Minute}
	target := sc.spec.copyTarget()
	poster := sc.clients.Open(&target, sc.spec.Network, time.Duration(sc.spec.ConnectTimeout)).UseTokens(sc.tokens)
	header := http.Header{"Content-Type": {"application/json"}, "User-Agent": {sc.agent}}
	for range 10 {
		err := sc.postOnce(poster, post.Message{ID: e.ID, Header: header.Clone(), Body: e.Data})
		if err == nil {
			return
		}
		sc.runLogger().Warn("a copy of a dead letter was not taken", "to", resources.RedactURL(target.URL), "err", err)
		if resources.Wait(sc.ctx, backoff.Next(0)) != nil {
			return
		}
	}
}

func (sc *scope) postOnce(poster *post.Poster, m post.Message) error {
	ctx, cancel := context.WithTimeout(sc.ctx, time.Duration(sc.spec.Timeout))
	defer cancel()
	response, err := poster.Post(ctx, m)
	if err == nil && !response.Accepted {
		err = fmt.Errorf("it answered %d", response.Status)
	}
	return err
}
