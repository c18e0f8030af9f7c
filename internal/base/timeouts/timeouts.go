// Package timeouts has the short time limits that no flag or field changes, and that a busy machine may exceed. A test
// that must not reach one of them stretches it, and then depends only on the order of events.
//
// No guarantee rests on these limits. When one expires early, drm repeats work, reports a gap or gives up a courtesy.
// The limits on which safety depends, such as the TTL, the margins of trust and the stop budget, don't belong here,
// and no test may stretch them.
package timeouts

import (
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Limits of a run that is stopping. The next holder waits meanwhile, and the stop budget allows one second in all.
var (
	// SinkFlush is the last chance of a sink to accept the queued messages, after any time that stall.Stop grants, and how
	// long a connection then stays open to acknowledge them.
	SinkFlush = newLimit("SinkFlush", 500*time.Millisecond)
	// NoticeFlush is how long queued notices may take to be published.
	NoticeFlush = newLimit("NoticeFlush", 500*time.Millisecond)
	// SubscriptionDrain is how long a Redis subscription waits for the messages that the server has already sent.
	SubscriptionDrain = newLimit("SubscriptionDrain", 200*time.Millisecond)
	// FinalWrite limits the last write of a run to etcd or Redis, which usually takes a few milliseconds.
	FinalWrite = newLimit("FinalWrite", 500*time.Millisecond)
	// FinalResumeWrite limits the last write of a websocket's resume state, which begins after SinkFlush.
	FinalResumeWrite = newLimit("FinalResumeWrite", 400*time.Millisecond)
	// ShortGrace is the time from SIGTERM to SIGKILL after a command's lock or claim is lost. The end of the stop
	// budget kills the command in any case.
	ShortGrace = newLimit("ShortGrace", 500*time.Millisecond)
)

// OfFeeds are the limits of a feed that is stopping.
var OfFeeds = []*Limit{SinkFlush, NoticeFlush, SubscriptionDrain, FinalWrite, FinalResumeWrite}

// Other limits.
var (
	// SignalMerge is the period within which several SIGTERMs count as one.
	SignalMerge = newLimit("SignalMerge", 250*time.Millisecond)
	// NodeCall limits a request that goes to all nodes, so that a silent one doesn't hold up a command.
	NodeCall = newLimit("NodeCall", 3*time.Second)
	// NATSConnect limits connecting to one NATS server, once for dialing and once for the handshake.
	NATSConnect = newLimit("NATSConnect", 5*time.Second)
)

// stretched is the duration of a stretched Limit, which is longer than any test waits.
const stretched = 10 * time.Minute

// Limit is a time limit that tests can stretch. It is safe for concurrent use.
type Limit struct {
	name        string
	shipped     time.Duration
	stretchedAt atomic.Pointer[time.Time] // nil unless the limit is stretched
}

func newLimit(name string, shipped time.Duration) *Limit {
	l := &Limit{name: name, shipped: shipped}
	if linkedForTests != "" && slices.Contains(strings.Fields(os.Getenv(variable)), name) {
		Stretch(l)
	}
	return l
}

// Duration returns the limit. In a testing/synctest bubble that is always the shipped value, because no machine is slow
// in virtual time. A bubble is recognized by its clock, which starts in the year 2000.
func (l *Limit) Duration() time.Duration {
	if at := l.stretchedAt.Load(); at != nil && !time.Now().Before(*at) {
		return stretched
	}
	return l.shipped
}

// Stretch stretches limits in this process until restore is called. Only tests may call it: TestMain for a whole
// package, or a test that is not parallel.
func Stretch(limits ...*Limit) (restore func()) { return setStretchedAt(limits, new(time.Now())) }

// Unstretch suspends Stretch until restore is called, for a test that is not parallel and waits for a limit to expire.
func Unstretch(limits ...*Limit) (restore func()) { return setStretchedAt(limits, nil) }

func setStretchedAt(limits []*Limit, at *time.Time) (restore func()) {
	before := make([]*time.Time, len(limits))
	for i, l := range limits {
		before[i] = l.stretchedAt.Swap(at)
	}
	return func() {
		for i, l := range limits {
			l.stretchedAt.Store(before[i])
		}
	}
}

// LinkerFlag is the flag with which tests link drm, so that it obeys FormatEnv. Other builds ignore the environment.
const LinkerFlag = "-X github.com/drm-cluster/drm/internal/base/timeouts.linkedForTests=true"

// linkedForTests is set by LinkerFlag.
var linkedForTests string

// variable is the environment variable that names the limits to stretch.
const variable = "STRETCHED_LIMITS"

// FormatEnv returns the entry of the environment that calls Stretch in a process that was linked with LinkerFlag.
func FormatEnv(limits ...*Limit) string {
	names := make([]string, len(limits))
	for i, l := range limits {
		names[i] = l.name
	}
	return variable + "=" + strings.Join(names, " ")
}
