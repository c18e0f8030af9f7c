package pipeline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

const (
	// troubleDuration is how long a loss or a warning stays in the status. It is long enough for a person who has got
	// the notice to look, and for an alert that is evaluated once a minute.
	troubleDuration = 5 * time.Minute
	// refreshInterval is how often the status follows a growing number of lost messages.
	refreshInterval = time.Second
)

// status adds recent losses and warnings to the conditions of a run. Buffer.mu is locked before mu.
type status struct {
	ctx     context.Context         // of the run
	report  func(cluster.Condition) // passes a condition to notices and setCondition
	publish func(cluster.Condition) // Claim.Report
	notices *notice.Watcher
	secrets *secrets.Set

	mu        sync.Mutex
	condition cluster.Condition    // the last one, without the additions
	trouble   *trouble             // nil while there is nothing to add
	problems  *[problemTypes]error // nil until there is one
	isRefused bool                 // see showRefresh
	isHeld    bool                 // see setHeld
	closed    bool
}

// problemType is a cause of a warning that lasts until it is withdrawn.
type problemType int

const (
	problemOfItems   problemType = iota // the expression has found nothing so far
	problemOfID                         // the same
	problemOfKind                       // see Feed.ShowProblem
	problemOfRefresh                    // the background refresh of a token has failed
	problemTypes
)

// trouble holds the additions to a condition.
type trouble struct {
	lost          int // messages, since a time of troubleDuration without a loss
	loss, warning expiringError
	timer         *time.Timer // calls refresh
	refreshedAt   time.Time
}

// expiringError is the latest error of a series, and when it leaves the status.
type expiringError struct {
	err   error
	until time.Time
}

// Show sets the condition of the source. The state of the sink and recent losses are added to it.
func (f *Feed) Show(c cluster.Condition) { f.buffer.Show(c) }

// ShowTrying shows that a connection attempt is in progress; see sink.Buffer.ShowTrying.
func (f *Feed) ShowTrying(state string, reason error) { f.buffer.ShowTrying(state, reason) }

// Warn shows a problem that has lost no message in the status, for troubleDuration. It logs the first of a series.
func (f *Feed) Warn(problem error) {
	f.env.Sample.Warn(problem)
	f.showWarning(problem)
}

func (f *Feed) showWarning(problem error) {
	if f.status.addTrouble(0, problem) {
		f.Log(slog.LevelWarn, "a feed needs attention", "err", problem)
	}
}

// LogProblem logs a problem that does not belong into the status, unless again says that it is a repetition.
func (f *Feed) LogProblem(message string, problem error, again bool) {
	f.env.Sample.Warn(problem)
	if !again {
		f.Log(slog.LevelWarn, message, "err", problem)
	}
}

// ShowProblem shows a mistake in the spec in the status, until it is called with nil.
func (f *Feed) ShowProblem(problem error) { f.showProblem(problemOfKind, problem) }

func (f *Feed) showProblem(t problemType, problem error) {
	if f.status.setProblem(t, problem) {
		f.Log(slog.LevelWarn, "a feed needs attention", "err", problem)
	}
}

// observeProblems reports the problems that have lasted until the end of a sample. Package sample has its own words for
// problemOfItems.
func (f *Feed) observeProblems() {
	if f.env.Sample != nil && f.status.problems != nil {
		f.env.Sample.Fail(f.status.problems[problemOfID])
		f.env.Sample.Fail(f.status.problems[problemOfKind])
	}
}

// recordLoss shows that n messages were lost in the status, for troubleDuration. It logs the first loss of a series.
func (f *Feed) recordLoss(n int, cause error) {
	f.env.Sample.Fail(cause)
	if f.status.addTrouble(n, cause) {
		f.Log(slog.LevelWarn, "messages lost", "count", n, "err", cause)
	}
}

// addTrouble records a loss of n messages, or a warning if n is 0. It reports whether that is the first of its series.
func (s *status) addTrouble(n int, err error) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.trouble == nil {
		s.trouble = &trouble{timer: limit.AfterFunc(s.ctx, troubleDuration, s.refreshLater)}
	}
	t, now := s.trouble, time.Now()
	series := &t.warning
	if n > 0 {
		series = &t.loss
	}
	first, t.lost = series.err == nil, t.lost+n
	*series = expiringError{err, now.Add(troubleDuration)}
	if wait := refreshInterval - now.Sub(t.refreshedAt); wait > 0 && !first {
		t.timer.Reset(wait)
	} else {
		s.refresh()
	}
	return first
}

func (s *status) refreshLater() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.trouble != nil {
		s.refresh()
	}
}

// refresh removes what has expired, publishes the condition, and sets the timer for the next expiry. The caller holds
// s.mu, and s.trouble is not nil.
func (s *status) refresh() {
	t, now := s.trouble, time.Now()
	t.refreshedAt = now
	if s.isHeld && t.loss.err != nil {
		t.loss.until = now.Add(troubleDuration)
	}
	next := time.Duration(0)
	for _, series := range []*expiringError{&t.loss, &t.warning} {
		if left := series.until.Sub(now); left <= 0 {
			*series = expiringError{}
		} else if next == 0 || left < next {
			next = left
		}
	}
	if t.loss.err == nil {
		t.lost = 0
	}
	if next == 0 || s.closed {
		t.timer.Stop()
		s.trouble = nil
	} else {
		t.timer.Reset(next)
	}
	if !s.closed {
		s.notices.SetLoss(t.lost, s.describeLoss())
	}
	if !s.closed && s.condition.State != "" { // otherwise the run's first condition shows the trouble
		s.publishCondition()
	}
}

// describeLoss returns the error that the status shows for lost messages, or nil. The caller holds s.mu.
func (s *status) describeLoss() error {
	remedy := ""
	if s.isHeld {
		remedy = heldRemedy
	}
	switch t := s.trouble; {
	case t == nil || t.loss.err == nil:
		return nil
	case t.lost == 1:
		return fmt.Errorf("lost a message: %w%s", s.secrets.HideError(t.loss.err), remedy)
	default:
		return fmt.Errorf("lost %d messages: %w%s", t.lost, s.secrets.HideError(t.loss.err), remedy)
	}
}

// setCondition publishes c with the additions.
func (s *status) setCondition(c cluster.Condition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.condition = c
	s.publishCondition()
}

// setProblem shows err until the next call for the same type. nil removes it. It reports whether a problem has begun.
func (s *status) setProblem(t problemType, err error) (begun bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && (s.problems == nil || s.problems[t] == nil) {
		return false
	}
	if s.problems == nil {
		s.problems = new([problemTypes]error)
	}
	begun, s.problems[t] = s.problems[t] == nil, s.secrets.HideError(err)
	s.publishCondition()
	return begun
}

// showRefresh is tokens.Cache.OnCheck. A refused account is auth_failed even while its connection stays open, because
// many servers check a token only when a connection opens, and then just stop sending.
func (s *status) showRefresh(failure, refusal error) {
	s.notices.SetRefusal(refusal)
	s.mu.Lock()
	s.isRefused = errors.Is(refusal, tokens.ErrRefused)
	s.mu.Unlock()
	s.setProblem(problemOfRefresh, failure)
}

// publishCondition passes the condition to the cluster. The current error comes first, because it may be the cause of
// the others. The caller holds s.mu.
func (s *status) publishCondition() {
	c := s.condition
	additions := [2 + problemTypes]error{s.describeLoss()}
	if s.trouble != nil {
		additions[1] = s.secrets.HideError(s.trouble.warning.err)
	}
	if s.problems != nil {
		copy(additions[2:], s.problems[:])
	}
	if tokens.IsRejection(c.Err) { // it says the same
		additions[2+problemOfRefresh] = nil
	}
	if s.isRefused {
		c.State = control.StateAuthFailed
	}
	for _, err := range additions {
		switch {
		case c.Err == nil:
			c.Err = err
		case err != nil:
			c.Err = fmt.Errorf("%w; %w", c.Err, err)
		}
	}
	s.publish(c)
}

// close stops the timer, and publishes the last notices. result is what the run returns.
func (s *status) close(result error) {
	s.mu.Lock()
	if t := s.trouble; t != nil {
		t.timer.Stop()
		s.notices.SetLoss(t.lost, s.describeLoss())
	}
	s.closed = true
	s.mu.Unlock()
	s.notices.Close(result)
}
