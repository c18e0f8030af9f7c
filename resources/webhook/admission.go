package webhook

import (
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// admission decides whether a request of one run may start. It holds the state of every limit, and checks the limits
// in this order:
//
//  1. The validation handshake, if the spec asks for one.
//  2. The node's start gate: webhooks that have sent nothing yet go first.
//  3. The spec's concurrency, and the memory for requests (reader_memory.go).
//  4. The throttle: Retry-After, circuit breaker and rate limit.
//  5. The login, if the run has no access token.
//  6. host_limit, which the webhooks and polls of one host share.
//  7. The connection slots for the receiver's host.
//
// The loop calls admit to get the deliveries that may start, and release when a request has ended. admit never blocks.
// It requests whatever is missing, and the result arrives on granted, connsGranted or gateOpened. Only the loop's
// goroutine may call the methods.
type admission struct {
	*scope
	validation validation
	startup    startup
	throttle   throttle
	login      login
	host       hostPermits
	conns      *httpclient.ReservedSlots
	shortage   shortage   // what the last admission round ran out of
	grants     chan grant // results of validation, logins and host_limit
}

// shortage names what a ready delivery is waiting for.
type shortage int

const (
	noShortage shortage = iota
	needsToken
	needsHostPermit
	needsConn
)

// grant is the result of a request that admission has made on another goroutine.
type grant struct {
	kind     grantKind
	err      error         // validated, loggedIn: why that has failed, or nil
	interval time.Duration // validated: the minimum time between two requests, or 0
	release  func()        // hostPermitted: returns the permit
}

type grantKind int

const (
	validated     grantKind = iota // the validation handshake has ended
	loggedIn                       // the login has ended
	hostPermitted                  // host_limit allows one more request
	hostDelayed                    // the wait for host_limit is long, and continues
)

// maxPendingGrants is the most that can be outstanding: a login, a hostDelayed and a permit. The channel buffers that
// many, so that no goroutine blocks on a run that has ended.
const maxPendingGrants = 3

// newAdmission returns the admission of a run that uses the connection slots conns.
func newAdmission(sc *scope, conns *httpclient.ReservedSlots) *admission {
	return &admission{
		scope: sc, conns: conns, throttle: newThrottle(sc.spec), grants: make(chan grant, maxPendingGrants),
		validation: validation{passed: sc.spec.Validate == validateNone},
	}
}

// admit activates and returns the deliveries of l that may start now. wake is when to call admit again if nothing else
// happens, or zero for never. The caller must pass a delivery to the writer before it sends the event.
func (a *admission) admit(l *lane, now time.Time) (admitted []*delivery, wake time.Time) {
	passed, wake := a.checkValidation(now)
	if !a.yieldToStarting(now) && passed {
		admitted, wake = a.admitWithConns(l, now)
		a.requestLogin()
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
// slots.
func (a *admission) admitWithConns(l *lane, now time.Time) (admitted []*delivery, wake time.Time) {
	for {
		more, next := a.admitUpTo(l, a.conns.Count(), now)
		admitted, wake = append(admitted, more...), next
		a.startup.hasAdmitted = a.startup.hasAdmitted || len(more) > 0
		if a.shortage != needsConn || !a.conns.Request(a.connsWanted(l)) {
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
	return min(l.concurrency-len(l.active), l.numQueued())
}

// admitUpTo admits deliveries until l has none ready, conns of them are active, or another limit is reached. It records
// in a.shortage what was missing. It does no I/O.
func (a *admission) admitUpTo(l *lane, conns int, now time.Time) (admitted []*delivery, wake time.Time) {
	a.shortage = noShortage
	a.throttle.wasIdle = a.throttle.wasIdle || len(l.active)+len(l.due) == 0 && !l.canDequeue()
	hasHostLimit := !a.spec.HostLimit.IsUnlimited()
	for l.canActivate() && len(l.active) < l.concurrency {
		allowedAt, blocked := a.throttle.nextAllowedAt(now, len(l.active))
		switch {
		case blocked, allowedAt.After(now) && l.numQueued() == 0:
			return admitted, time.Time{}
		case allowedAt.After(now):
			return admitted, allowedAt
		case a.needsLogin() && l.hasReady(now):
			a.shortage = needsToken
			return admitted, time.Time{}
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
		d.loginErr, a.login.err, a.login.ended = a.login.err, nil, false
		if hasHostLimit {
			a.host.unused--
		}
		if !d.needsProbe() {
			a.throttle.recordStart(now)
		}
		admitted = append(admitted, d)
	}
	return admitted, time.Time{}
}

// granted returns the channel of validation results, logins and host permits. The caller passes each value to accept.
func (a *admission) granted() <-chan grant { return a.grants }

// accept applies a value received from granted. A failed validation is repeated after breaker.open_for.
func (a *admission) accept(g grant) {
	switch g.kind {
	case validated:
		a.validation = validation{passed: g.err == nil, err: g.err, retryAt: time.Now().Add(time.Duration(a.spec.Breaker.OpenFor))}
		a.throttle.recordAnswer(g.err, time.Now())
		if g.interval > 0 {
			a.throttle.limitInterval(g.interval)
		}
	case loggedIn:
		a.login = login{ended: true, err: g.err}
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
func (a *admission) connsGranted() <-chan struct{} { return a.conns.Granted() }

// acceptConns takes the slots that connsGranted has announced.
func (a *admission) acceptConns() { a.conns.TakeGranted() }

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

// longHostWait is the time after which a wait for host_limit shows in the status.
const longHostWait = 10 * time.Second

func (a *admission) describeHostLimit() pacing.HostLimit {
	s := &a.spec.HostLimit
	return pacing.HostLimit{
		Group: s.Group, Host: a.throttle.host, IsWebhook: true, Rate: s.Rate, Concurrency: s.Concurrency,
	}
}

// requestHostPermit requests one permit if a delivery is waiting for it.
func (a *admission) requestHostPermit() {
	if a.shortage != needsHostPermit || a.host.pending {
		return
	}
	a.host.pending = true
	limit, isRetry := a.describeHostLimit(), a.throttle.unanswered.HasBegun()
	a.group.Go(func() {
		stop := times.CallAfter(longHostWait, func() { a.grants <- grant{kind: hostDelayed} })
		release, err := limit.Await(a.ctx, a.env.ConnectLimiter, &a.env.Meter, isRetry)
		if stop(); err == nil {
			a.grants <- grant{kind: hostPermitted, release: release}
		}
	})
}

// isHostDelayed reports whether the run has been waiting for a host permit for a long time.
func (a *admission) isHostDelayed() bool { return a.host.delayed }

// login is the state of the login that precedes a delivery if the run has no access token. The delivery has no intent,
// permit or connection slot meanwhile, so a token endpoint that hangs holds up nobody at the receiver.
type login struct {
	pending bool
	ended   bool  // the next delivery may start
	err     error // with which that delivery fails
}

// needsLogin reports whether the next delivery has to wait for a login.
func (a *admission) needsLogin() bool {
	return a.spec.Auth.NeedsToken() && (a.login.pending || !a.login.ended && !a.tokens.HasToken())
}

// requestLogin starts a login if a delivery is waiting for one.
func (a *admission) requestLogin() {
	if a.shortage == needsToken && !a.login.pending {
		a.login.pending = true
		a.group.Go(func() { a.grants <- grant{kind: loggedIn, err: a.sender.logIn(a.ctx)} })
	}
}
