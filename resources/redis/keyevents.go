package redis

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// A cluster forwards ordinary messages to all members, but each member announces only the events of its own keys. So a
// topic that can carry key events has an additional subscription on each master. Those take only key events, and the
// topic's first subscription takes the rest. While a master has never been reached, the first subscription also takes
// key events, because that master may be its own server under another address.

// mastersPollInterval is how often a resource with key events asks the Dialer for the masters.
const mastersPollInterval = time.Second

var (
	keyEventPrefixes  = []string{"__keyspace@", "__keyevent@"}
	errMastersChanged = errors.New("the masters of the cluster have changed")
)

// keyEvents is the state of a resource that may receive key events.
type keyEvents struct {
	// Used only by the goroutine of Run.
	topics    []topic
	masters   []string
	startedAt time.Time
	knownAt   time.Time // when masters was last known to be right

	err error // why the masters are unknown; protected by feed.mu
}

// mayCarryKeyEvents reports whether t can match a channel of key events. It assumes that a character class matches.
func (t topic) mayCarryKeyEvents() bool {
	if t.mode != modePattern {
		return t.mode == modePubsub && isKeyEvent(t.name)
	}
	return slices.ContainsFunc(keyEventPrefixes, func(prefix string) bool {
		for rest := t.name; prefix != ""; prefix, rest = prefix[1:], rest[1:] {
			if strings.IndexAny(rest, "*[") == 0 {
				return true
			}
			if rest = strings.TrimPrefix(rest, `\`); rest == "" || rest[0] != '?' && rest[0] != prefix[0] {
				return false
			}
		}
		return true
	})
}

func isKeyEvent(channel string) bool {
	return slices.ContainsFunc(keyEventPrefixes, func(prefix string) bool { return strings.HasPrefix(channel, prefix) })
}

// takesChannel reports whether s delivers the messages of channel from the server at addr, or leaves them to another
// subscription.
func (s *subscription) takesChannel(channel, addr string) bool {
	f := s.feed
	if f.keyEvents == nil || s.master != "" || !isKeyEvent(channel) {
		return s.master == "" || isKeyEvent(channel)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var reached, unreached bool
	for _, other := range f.subs {
		if other.master != "" && other.topic == s.topic {
			if other.wasLive && other.master == addr {
				return false
			}
			reached, unreached = reached || other.wasLive, unreached || !other.wasLive
		}
	}
	return unreached || !reached
}

// markMasterFailed records why the subscription on a master has failed, and opens its gap if it has none. The caller
// holds feed.mu.
func (s *subscription) markMasterFailed(cause error) {
	s.warning = fmt.Errorf("key events of the Redis Cluster's master %s may be missing: %w", s.master, cause)
	if s.gap.Reason == "" {
		s.gap = sink.Gap{From: s.feed.keyEvents.startedAt, Reason: cause.Error()}
	}
}

// startKeyEvents adds the subscriptions on the masters, with the gap before the run, if the resource may receive key
// events. It returns the channel that tells when to call followMasters, or nil.
func (f *feed) startKeyEvents(before *sink.Gap) <-chan time.Time {
	var topics []topic
	for _, s := range f.subs {
		if s.mayCarryKeyEvents() {
			topics = append(topics, s.topic)
		}
	}
	if topics == nil {
		return nil
	}
	f.keyEvents = &keyEvents{topics: topics, startedAt: time.Now()}
	if before == nil {
		before = &sink.Gap{}
	}
	f.updateMasters(*before)
	return time.Tick(mastersPollInterval)
}

// followMasters adapts the subscriptions to the current masters, and reports a gap if they have changed. It does
// nothing while the other subscriptions are down, so that the server sees only their attempts, which back off.
func (f *feed) followMasters() {
	f.mu.Lock()
	connected := slices.ContainsFunc(f.subs, func(s *subscription) bool { return s.master == "" && s.state == subLive })
	f.mu.Unlock()
	if !connected {
		return
	}
	k := f.keyEvents
	f.updateMasters(sink.Gap{From: times.Later(k.startedAt, k.knownAt.Add(-failoverLag)), Reason: errMastersChanged.Error()})
}

// updateMasters adds subscriptions that begin with gap for new masters, and ends those of former masters. If the
// masters are unknown, it keeps all subscriptions and reports the reason.
func (f *feed) updateMasters(gap sink.Gap) {
	k, askedAt := f.keyEvents, time.Now()
	masters, err := f.env.Redis.Masters(f.ctx, &f.spec.Target)
	if f.ctx.Err() != nil {
		return
	}
	if err != nil {
		masters, err = k.masters, fmt.Errorf("key events of a Redis Cluster may be missing, because its masters are unknown: %w", err)
	} else {
		k.knownAt = askedAt.Add(-mastersPollInterval) // the Dialer reuses its result
	}
	f.mu.Lock()
	for _, master := range masters {
		if !slices.Contains(k.masters, master) {
			for _, t := range k.topics {
				f.subs = append(f.subs, &subscription{feed: f, topic: t, master: master, gap: gap})
				f.subCounts[subPending]++
			}
		}
	}
	if fmt.Sprint(err) != fmt.Sprint(k.err) {
		k.err = err
		f.reportIfSettled()
	}
	f.mu.Unlock()
	k.masters = masters
	for _, s := range slices.Clone(f.subs) {
		if s.master != "" && !slices.Contains(masters, s.master) {
			s.dropFormerMaster(gap.From)
		}
	}
}

// dropFormerMaster removes a subscription whose server is no longer a master, and reports its gap. If it has none, the
// gap begins at since.
func (s *subscription) dropFormerMaster(since time.Time) {
	f := s.feed
	s.leaveHub()
	f.mu.Lock()
	s.beginGap(errMastersChanged, since)
	f.mu.Unlock()
	s.markLive(time.Now()) // ends the gap
	f.mu.Lock()
	defer f.mu.Unlock()
	f.subCounts[subLive]--
	f.subs = slices.DeleteFunc(f.subs, func(other *subscription) bool { return other == s })
}
