package pipeline

import (
	"cmp"
	"context"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// Attempt is a connection or a request that a feed is about to make. It passes these limits in order:
//
//	connect_limit ─▶ Prepare: host_limit, login ─▶ the server's window
//
// A login takes its turn at the token endpoint first, so that a slow or dead endpoint fills no place at the server.
type Attempt struct {
	limit.Attempt
	Server string // host:port, which is also the default group of Limit
	Limit  pacing.ConnectLimit
	// Prepare, if not nil, is called once Limit has admitted the attempt. Retract, if not nil, gives back what Prepare
	// has taken, before the attempt waits for a paused host and begins again.
	Prepare func(context.Context) error
	Retract func()
	// Show is called with the state waiting when a wait begins, and with connecting when it ends. reason is set for a
	// wait that may never end by itself.
	Show func(state string, reason error)
}

// Await waits until the attempt may be made, and returns its turn, which has begun. The caller must end the turn, and
// call release when the connection has ended or could not be made. The error is the cause of ctx, an error of Prepare,
// or limit.ErrSkipped.
func (a *Attempt) Await(ctx context.Context, limiter *pacing.ConnectLimiter, servers *limit.Servers) (_ *limit.Turn, release func(), err error) {
	group := cmp.Or(a.Limit.Group, a.Server)
	release, err = limiter.Enter(ctx, group, a.Limit, a.showLimitWait)
	if err != nil {
		return nil, nil, err
	}
	a.Show(control.StateConnecting, nil)
	turn, err := a.awaitTurn(limit.WithWaitObserver(ctx, a.showWait), limiter, servers, group)
	if err != nil {
		release()
		return nil, nil, err
	}
	turn.Begin(ctx)
	return turn, release, nil
}

// awaitTurn calls Prepare and waits for the server's window.
func (a *Attempt) awaitTurn(ctx context.Context, limiter *pacing.ConnectLimiter, servers *limit.Servers, group string) (*limit.Turn, error) {
	admittedAt := time.Now()
	if a.Prepare != nil {
		if err := a.Prepare(ctx); err != nil {
			return nil, err
		}
	}
	turn, err := servers.Await(ctx, a.Server, a.Attempt)
	if err != nil || a.Limit.Rate == (specs.Rate{}) || time.Since(admittedAt).Seconds()*a.Limit.Rate.PerSecond() <= float64(a.Limit.Burst) {
		return turn, err
	}
	// Attempts that the limit has spread over a long time may now get their turns together, so they are spread again.
	if _, err := limiter.Enter(ctx, "delayed "+group, pacing.ConnectLimit{Rate: a.Limit.Rate, Burst: a.Limit.Burst}, func(error) {}); err != nil {
		turn.Cancel()
		return nil, err
	}
	return turn, nil
}

// showLimitWait shows a wait for connect_limit. A queue behind a rate always moves, so only max_connections is a
// problem.
func (a *Attempt) showLimitWait(reason error) {
	if a.Limit.MaxConnections == 0 {
		reason = nil
	}
	a.Show(control.StateWaiting, reason)
}

func (a *Attempt) showWait(waiting bool) {
	if waiting {
		a.Show(control.StateWaiting, nil)
	} else {
		a.Show(control.StateConnecting, nil)
	}
}
