package webhook

import (
	"cmp"
	"errors"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// admission decides whether a request of one run may start. It holds the state of every limit, and checks the limits
// in this order:
//
//  1. The validation handshake, if the spec asks for one.
//  2. The node's start gate: webhooks that have sent nothing yet go first.
//  3. The spec's concurrency.
//  4. The pacer: Retry-After, circuit breaker and rate limit.
//  5. host_limit, which the webhooks of one receiver share.
//  6. The connection slots for the receiver's host.
//
// The loop calls admit to get the deliveries that may start, and release when a request has ended. admit never blocks.
// It requests whatever is missing, and the result arrives on granted, connsGranted or gateOpened. Only the loop's
// goroutine may call the methods.
type admission struct {
	*scope
	validation validation
	startup    startup
	pacer      pacer
	host       hostPermits
	conns      *post.Places
	shortage   shortage   // what the last admission round ran out of
	grants     chan grant // results of validation and of host_limit
}

// shortage names the shared limit for which a ready delivery is waiting.
type shortage int

const (
	noShortage shortage = iota
	needsHostPermit
	needsConn
)

// grant is the result of a request that admission has made on another goroutine.
type grant struct {
	kind     grantKind
	err      error         // validated: why the receiver did not pass, or nil
	interval time.Duration // validated: the minimum time between two requests, or 0
	release  func()        // hostPermitted: returns the permit
}

type grantKind int

const (
	validated     grantKind = iota // the validation handshake has ended
	hostPermitted                  // host_limit allows one more request
	hostDelayed                    // the wait for host_limit is long, and continues
)

// maxPendingGrants is the most that one request sends: a hostDelayed for each of the two limits, and the permit. The
// channel buffers that many, so that no goroutine blocks on a run that has ended.
const maxPendingGrants = 3

// newAdmission returns the admission of a run that uses the connection slots conns.
func newAdmission(sc *scope, conns *post.Places) *admission {
	return &admission{
		scope: sc, conns: conns, pacer: newPacer(sc.spec), grants: make(chan grant, maxPendingGrants),
		validation: validation{passed: sc.spec.Validate == validateNone},
	}
}

// admit activates and returns the deliveries of l that may start now. wake is when to call admit again if nothing else
// happens, or zero for never. The caller must store the intent of a delivery before it sends the event.
func (a *admission) admit(l *lane, now time.Time) (admitted []*delivery, wake time.Time) {
	passed, wake := a.checkValidation(now)
	if !a.yieldToStarting(now) && passed {
		admitted, wake = a.admitWithConns(l, now)
		a.requestHostPermit()
		a.yieldToStarting(now) // the run may just have admitted its first delivery
	}
	if a.isYielding() {
		a.conns.Keep(len(l.active))
		wake = earlier(wake, a.startup.yieldDeadline)
	}
	return admitted, wake
}

// admitWithConns admits deliveries for as long as it gets connection slots without waiting, and returns the unused
// slots. A delivery needs its slot before its intent is stored, because every stored intent is in doubt if the node
// dies.
func (a *admission) admitWithConns(l *lane, now time.Time) (admitted []*delivery, wake time.Time) {
	for {
		more, next := a.admitUpTo(l, a.conns.Count(), now)
		admitted, wake = append(admitted, more...), next
		a.startup.hasAdmitted = a.startup.hasAdmitted || len(more) > 0
		if a.shortage != needsConn || !a.conns.Ask(a.connsWanted(l)) {
			a.conns.Keep(len(l.active))
			return admitted, wake
		}
	}
}

// connsWanted returns how many more connection slots l could use. A run starts with one, so that after a failover of
// many webhooks each reaches its receiver before any works off its backlog.
func (a *admission) connsWanted(l *lane) int {
	if !a.startup.hasAdmitted {
		return 1
	}
	return min(a.spec.Concurrency-len(l.active), l.numQueued())
}

// admitUpTo admits deliveries until l has none ready, conns of them are active, or another limit is reached. It records
// in a.shortage whether a host permit or a connection slot was missing. It does no I/O and reads no clock.
func (a *admission) admitUpTo(l *lane, conns int, now time.Time) (admitted []*delivery, wake time.Time) {
	a.shortage = noShortage
	hasHostLimit := !a.spec.HostLimit.isUnlimited()
	for l.canActivate() && len(l.active) < a.spec.Concurrency {
		allowedAt, blocked := a.pacer.nextAllowedAt(now, len(l.active))
		switch {
		case blocked, allowedAt.After(now) && l.numQueued() == 0:
			return admitted, time.Time{}
		case allowedAt.After(now):
			return admitted, allowedAt
		case hasHostLimit && a.host.unused == 0 && l.hasReady(now):
			a.shortage = needsHostPermit
			return admitted, time.Time{}
		case len(l.active) >= conns && l.hasReady(now):
			a.shortage = needsConn
			return admitted, time.Time{}
		}
		d := l.activateNext(now)
		if d == nil {
			return admitted, l.nextDueAt()
		}
		if hasHostLimit {
			a.host.unused--
		}
		if !d.needsProbe() {
			a.pacer.recordStart(now)
		}
		admitted = append(admitted, d)
	}
	return admitted, time.Time{}
}

// granted returns the channel of validation results and host permits, or nil if none is expected. The caller passes
// each value to accept.
func (a *admission) granted() <-chan grant {
	return enableIf(a.validation.pending || a.host.pending, a.grants)
}

// accept applies a value received from granted. A failed validation is repeated after breaker.open_for.
func (a *admission) accept(g grant) {
	switch g.kind {
	case validated:
		a.validation = validation{passed: g.err == nil, err: g.err, retryAt: time.Now().Add(time.Duration(a.spec.Breaker.OpenFor))}
		if g.interval > 0 {
			a.pacer.limitInterval(g.interval)
		}
	case hostDelayed:
		a.host.delayed = true
	case hostPermitted:
		a.host.pending, a.host.delayed = false, false
		a.host.held = append(a.host.held, g.release)
		a.host.unused++
	}
}

// connsGranted returns the channel that receives when requested connection slots are available. The caller must then
// call acceptConns.
func (a *admission) connsGranted() <-chan struct{} { return a.conns.Come() }

// acceptConns takes the slots that connsGranted has announced.
func (a *admission) acceptConns() { a.conns.Came() }

// release returns the host permit of a request that has ended. If other webhooks are waiting, it also returns the
// connection slots that the active deliveries of l don't need.
func (a *admission) release(l *lane) {
	a.host.releaseOne()
	a.conns.Share(len(l.active))
}

// close returns all connection slots and host permits, including a permit that was granted but not accepted yet. The
// run's other goroutines must have exited.
func (a *admission) close() {
	a.conns.Close()
	for len(a.grants) > 0 {
		if g := <-a.grants; g.kind == hostPermitted {
			g.release()
		}
	}
	for len(a.host.held) > 0 {
		a.host.releaseOne()
	}
}

// validation is the state of the CloudEvents validation handshake.
type validation struct {
	passed  bool      // the receiver accepts events, or the spec asks for no handshake
	pending bool      // the OPTIONS request is in flight
	err     error     // why the last handshake failed
	retryAt time.Time // when a failed handshake is repeated
}

var errNotValidated = errors.New("the receiver has not passed the validation handshake yet")

// checkValidation reports whether the receiver has passed validation. If not, it starts the handshake, or returns when
// the next one is due.
func (a *admission) checkValidation(now time.Time) (passed bool, wake time.Time) {
	v := &a.validation
	if v.passed || v.pending {
		return v.passed, time.Time{}
	}
	if now.Before(v.retryAt) {
		return false, v.retryAt
	}
	v.pending = true
	a.group.Go(func() {
		interval, err := a.sender.validate(a.claim.Held, a.claim.Epoch)
		a.grants <- grant{kind: validated, interval: interval, err: err}
	})
	return false, time.Time{}
}

// admitTest returns why a test event may not be sent, or nil. Test events bypass every limit except validation.
func (a *admission) admitTest() error {
	if a.validation.passed {
		return nil
	}
	return cmp.Or(a.validation.err, errNotValidated)
}

// validationErr returns why the last validation handshake failed, or nil.
func (a *admission) validationErr() error { return a.validation.err }

// hostPermits are a run's permits under host_limit. Each allows one request.
type hostPermits struct {
	held    []func() // the release function of each permit, used or not
	unused  int      // how many of them no request has used yet
	pending bool     // a permit is requested
	delayed bool     // that request has waited long enough to show in the status
}

// releaseOne returns one permit, if any is held.
func (p *hostPermits) releaseOne() {
	if n := len(p.held); n > 0 {
		p.held[n-1]()
		p.held = p.held[:n-1]
	}
}

// requestHostPermit requests one permit if a delivery is waiting for it. The permit needs a slot under the node's
// concurrency limit and then a token of the cluster's rate limit.
func (a *admission) requestHostPermit() {
	if a.shortage != needsHostPermit || a.host.pending {
		return
	}
	a.host.pending = true
	limit := a.spec.HostLimit
	group := cmp.Or(limit.Group, resources.HostOf(a.spec.URL))
	onDelay := func(cause error) {
		if cause != nil {
			a.grants <- grant{kind: hostDelayed}
		}
	}
	a.group.Go(func() {
		releaseNode, err := a.nodeLimits.Enter(a.ctx, group, resources.ConnectLimit{MaxConnections: limit.Concurrency, Burst: 1}, onDelay)
		if err != nil {
			return
		}
		releaseCluster, err := a.clusterLimits.Enter(a.ctx, group, resources.ConnectLimit{Rate: limit.Rate, Burst: 1}, onDelay)
		if err != nil {
			releaseNode()
			return
		}
		a.grants <- grant{kind: hostPermitted, release: func() { releaseCluster(); releaseNode() }}
	})
}

// isHostDelayed reports whether the run has been waiting for a host permit for a long time.
func (a *admission) isHostDelayed() bool { return a.host.delayed }

// maxYield is how long after its own start a webhook waits for others to start.
const maxYield = 2 * time.Second

// startup is a run's state at the node's startGate.
type startup struct {
	counted       bool            // the gate counts this run as starting
	hasAdmitted   bool            // the run has admitted a delivery
	gateOpened    <-chan struct{} // not nil while the run waits for the gate
	yieldDeadline time.Time       // when the run stops waiting for the gate
}

// beginStartup makes other webhooks of the node yield to this run until finishStartup is called.
func (a *admission) beginStartup(now time.Time) {
	a.gate.enter()
	a.startup.counted, a.startup.yieldDeadline = true, now.Add(maxYield)
}

// finishStartup removes the run from the gate's count. It may be called more than once.
func (a *admission) finishStartup() {
	if a.startup.counted {
		a.startup.counted = false
		a.gate.exit()
	}
}

// checkStartup finishes the startup of a run that has nothing to send, or whose yield deadline has passed. Otherwise
// it returns when to check again. hasBacklog reports whether a read is about to return events.
func (a *admission) checkStartup(l *lane, hasBacklog func() bool, now time.Time) (wake time.Time) {
	if !a.startup.counted {
		return time.Time{}
	}
	busy := len(l.active) > 0 || a.shortage == needsConn || hasBacklog()
	if busy && now.Before(a.startup.yieldDeadline) {
		return now.Add(firstWriteDelay)
	}
	a.finishStartup()
	return time.Time{}
}

// yieldToStarting makes a run that has admitted a delivery wait while any webhook of the node is starting, until the
// yield deadline. It reports whether the run has to wait.
func (a *admission) yieldToStarting(now time.Time) bool {
	a.stopYielding()
	if a.startup.hasAdmitted && now.Before(a.startup.yieldDeadline) {
		a.startup.gateOpened = a.gate.opened()
	}
	return a.isYielding()
}

// isYielding reports whether the run waits for starting webhooks. It must neither read nor admit events meanwhile.
func (a *admission) isYielding() bool { return a.startup.gateOpened != nil }

// gateOpened returns a channel that is closed when the run may stop yielding, or nil if it is not yielding. The caller
// must then call stopYielding.
func (a *admission) gateOpened() <-chan struct{} { return a.startup.gateOpened }

// stopYielding ends the wait for the gate.
func (a *admission) stopYielding() { a.startup.gateOpened = nil }

// startGate counts the webhooks of a node that are starting: they have neither sent their first request nor found that
// there is none to send. When a node takes over many webhooks, each reads and sends one event, and then waits until the
// others have done so. Otherwise the backlogs of the first webhooks would take the processor and etcd from the last.
type startGate struct {
	mu       sync.Mutex
	starting int
	open     chan struct{} // closed when starting falls to 0; nil while it is 0
}

// enter counts a starting webhook until exit is called.
func (g *startGate) enter() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.starting++
	if g.open == nil {
		g.open = make(chan struct{})
	}
}

// exit undoes one enter, and opens the gate after the last one.
func (g *startGate) exit() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.starting--
	if g.starting == 0 {
		close(g.open)
		g.open = nil
	}
}

// opened returns a channel that is closed when no webhook is starting any more, or nil if none is.
func (g *startGate) opened() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.open
}

// failureCause classifies a failed attempt by whether the endpoint or the event is at fault.
type failureCause int

const (
	causeEndpoint failureCause = iota // other events would fail too
	causeEvent                        // the receiver works, and has rejected this event
	causeEither
	causeThrottle // the receiver asks for fewer requests
)

// classifyFailure returns the cause of a failed attempt.
func (s *spec) classifyFailure(o outcome) failureCause {
	switch {
	case o.verdict == unsendable || o.directive == directiveAbort:
		return causeEvent
	case o.verdict != refused && o.status/100 != 2:
		return causeEndpoint
	}
	return s.classifyStatus(o.status)
}

// classifyStatus returns the cause of a failed attempt by its HTTP status, which is 0 if there was no response.
func (s *spec) classifyStatus(status int) failureCause {
	switch status {
	case http.StatusTooManyRequests:
		return causeThrottle
	case http.StatusPaymentRequired, http.StatusForbidden:
		return causeEither
	case http.StatusNotFound, http.StatusGone:
		if s.urlTemplate == nil {
			return causeEndpoint
		}
	case http.StatusUnauthorized, http.StatusMethodNotAllowed, http.StatusProxyAuthRequired, http.StatusRequestTimeout,
		http.StatusMisdirectedRequest, http.StatusUpgradeRequired:
		return causeEndpoint
	}
	if status/100 == 4 || status/100 == 2 {
		return causeEvent
	}
	return causeEndpoint
}

// pacer tracks the receiver's health and computes the earliest time for the next request. It combines the rate limit,
// the receiver's 429 and Retry-After, and the circuit breaker. An open breaker allows one attempt at a time, with a
// delay after each.
type pacer struct {
	limiter *rate.Limiter // optional
	breaker breakerSpec

	pausedUntil time.Time // the receiver has asked for no request before this time
	throttledAt time.Time // the first 429 since the last delivery

	failures     int       // failed attempts since the last delivery, whatever their cause
	failingSince time.Time // the first of those, possibly under an earlier holder

	inOutage         bool // the endpoint has failed, and has neither accepted nor rejected an event since
	endpointFailures int  // failures of the endpoint in that outage; they open the breaker
	openUntil        time.Time
	trialAt          time.Time // when to test the endpoint in an outage, even if no event is due
}

func newPacer(s *spec) pacer {
	p := pacer{breaker: s.Breaker}
	if perSecond := s.RateLimit.Rate.PerSecond(); perSecond > 0 {
		p.limiter = rate.NewLimiter(rate.Limit(perSecond), s.RateLimit.Burst)
	}
	return p
}

// isOpen reports whether the breaker is open.
func (p *pacer) isOpen() bool {
	return p.breaker.Failures > 0 && p.endpointFailures >= p.breaker.Failures
}

// breakerState returns the breaker's state as metrics name it.
func (p *pacer) breakerState(now time.Time) string {
	switch {
	case !p.isOpen():
		return resources.BreakerClosed
	case now.Before(p.openUntil):
		return resources.BreakerOpen
	}
	return resources.BreakerTrying
}

// nextAllowedAt returns the earliest time for another attempt while active requests are in flight. blocked is true if
// one of those has to end first.
func (p *pacer) nextAllowedAt(now time.Time, active int) (at time.Time, blocked bool) {
	at = p.pausedUntil
	if p.isOpen() {
		if active > 0 {
			return at, true
		}
		at = times.Later(at, p.openUntil)
	}
	if p.limiter != nil {
		if missing := 1 - p.limiter.TokensAt(now); missing > 0 {
			at = times.Later(at, now.Add(time.Duration(missing/float64(p.limiter.Limit())*float64(time.Second))+time.Microsecond))
		}
	}
	return at, false
}

// recordStart takes a token from the rate limiter for an attempt that starts at now.
func (p *pacer) recordStart(now time.Time) {
	if p.limiter != nil {
		p.limiter.AllowN(now, 1)
	}
}

// recordDelivery resets the failure count and closes the breaker.
func (p *pacer) recordDelivery() {
	p.failures, p.failingSince, p.throttledAt = 0, time.Time{}, time.Time{}
	p.inOutage, p.endpointFailures = false, 0
}

// recordFailure updates the pause, the breaker and the failure count after a failed attempt.
func (p *pacer) recordFailure(o outcome, cause failureCause, now time.Time) {
	p.pausedUntil = times.Later(p.pausedUntil, now.Add(o.retryAfter))
	switch cause {
	case causeThrottle:
		if p.throttle(o, now); p.pausedUntil.Sub(p.throttledAt) < time.Duration(p.breaker.OpenFor) {
			return // throttling counts as a failure only if it lasts
		}
	case causeEvent:
		if o.status != 0 {
			p.inOutage, p.endpointFailures = false, 0
		}
	case causeEndpoint:
		p.endpointFailures++
		if o.status == http.StatusUnauthorized {
			// there are no other credentials, so every event would fail
			p.endpointFailures = max(p.endpointFailures, p.breaker.Failures)
		}
		p.openUntil = now.Add(time.Duration(p.breaker.OpenFor))
		p.inOutage = true
	case causeEither:
		p.inOutage = true
	}
	p.failures++
	if p.failingSince.IsZero() {
		p.failingSince = now
	}
	p.scheduleTrial(now)
}

// The shortest pauses after a 429 with and without Retry-After.
const (
	minRetryAfter    = 50 * time.Millisecond
	minThrottleDelay = 500 * time.Millisecond
)

// throttle pauses all requests after a 429. Without Retry-After, the pause is half the time since the first 429.
func (p *pacer) throttle(o outcome, now time.Time) {
	if p.throttledAt.IsZero() {
		p.throttledAt = now
	}
	pause := minRetryAfter
	if o.retryAfter == 0 {
		pause = min(max(now.Sub(p.throttledAt)/2, minThrottleDelay), maxTrialInterval)
	}
	p.pausedUntil = times.Later(p.pausedUntil, now.Add(pause))
}

// limitInterval lowers the rate limit to one attempt per interval, unless it is already that strict.
func (p *pacer) limitInterval(interval time.Duration) {
	if p.limiter == nil || rate.Every(interval) < p.limiter.Limit() {
		p.limiter = rate.NewLimiter(rate.Every(interval), 1)
	}
}

// scheduleTrial sets the time of the next trial, at least breaker.open_for after now.
func (p *pacer) scheduleTrial(now time.Time) {
	p.trialAt = now.Add(max(time.Duration(p.breaker.OpenFor), min(now.Sub(p.failingSince)/10, maxTrialInterval)))
}
