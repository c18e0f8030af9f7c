package pipeline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/metrics/rates"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// Reporter shows the condition of a connection. It is a Feed, or stands for the feeds that share the connection.
type Reporter interface {
	Show(cluster.Condition)
	ShowTrying(state string, reason error)
	Log(level slog.Level, message string, args ...any)
}

// Connector decides when one connection is made again, and reports its state. It is not safe for concurrent use.
type Connector struct {
	Env      *kindenv.Env
	Servers  *limit.Servers // admits the attempts of all connections of the kind
	Key      cluster.Key    // without an ID if the connection is shared
	Reporter Reporter
	Gauge    *Gauge // nil if the Reporter counts the connection
	Backoff  pacing.ReconnectDelays
	Secrets  *secrets.Set // identifies the account; nil for none
	// PausedFor adds up the time that Admit has waited for a paused host. The caller may reset it.
	PausedFor time.Duration
	// IsRetry means that an operator's retry has caused the run, so its first attempt ends the server's cooldowns.
	IsRetry bool

	history     limit.AttemptHistory
	turn        *limit.Turn // of the attempt in progress, or nil
	lastErr     error       // of the last attempt that was made, if that is known
	retriedAuth bool        // the last attempt followed a renewal of the credentials
	hasTried    bool        // Admit was called
	wasServed   bool        // an attempt has succeeded, and none was throttled since
}

// NewConnector returns the Connector for the feed's own connection. past is Claim.Past, whose backoff it continues.
func (f *Feed) NewConnector(servers *limit.Servers, r *pacing.Reconnect, past *cluster.Condition) Connector {
	failures := 0
	if past != nil {
		failures = past.Attempts
	}
	return Connector{
		Env: f.env, Servers: servers, Key: f.key, Reporter: f, Gauge: &f.Gauge, Backoff: r.Delays(failures), Secrets: f.Tokens.Secrets,
		IsRetry: f.Hooks().IsRetry(),
	}
}

// Run calls connect again and again, with the delay that each Failure asks for. connect makes one attempt, and returns
// when its connection has ended. Run returns the cause of ctx, the error of a Failure with RetryInNextRun, or a
// permanent error for RetryNever.
//
// ctx must be the context whose end closes the connection, and not one derived from it. A derived context may end a
// moment later, and a stop would then be reported as a lost connection.
//
// A token may expire early. So rejected credentials that have been renewed get one immediate retry, which is not
// reported.
func (c *Connector) Run(ctx context.Context, connect func() *Failure) error {
	defer func() { c.turn.Cancel() }() // after a panic
	for f := (*Failure)(nil); ; {
		if f != nil {
			_ = limit.FindProcessor(ctx).Admit(ctx) // connect notices the end of ctx
		}
		f = connect()
		c.EndTurn(f)
		if err := fence.Cause(ctx); err != nil {
			return err
		}
		if f.Retry == RetryInNextRun {
			return f.Err
		}
		if f.Retry == RetryNever {
			return cluster.Permanent(f)
		}
		if f.Renewed && !c.retriedAuth {
			c.retriedAuth = true
			continue
		}
		if f.Retry == RetryNow {
			c.Backoff.Reset()
			c.Reporter.Log(slog.LevelInfo, "connection renewed", "after", f.Uptime.Round(time.Second))
			continue
		}
		var condition cluster.Condition
		limit.FindProcessor(ctx).Run(ctx, func() { // masking the secrets in an error costs as much as a handshake
			condition = c.ScheduleRetry("connection lost", f)
			c.Gauge.Set(f.State)
			c.Reporter.Show(condition)
		})
		if err := fence.Wait(ctx, time.Until(condition.NextTry)); err != nil {
			return err
		}
		limit.PaceStep(ctx)
	}
}

// CanRenew reports whether Run would retry immediately after a renewal of the credentials.
func (c *Connector) CanRenew() bool { return !c.retriedAuth }

// ScheduleRetry advances the backoff, logs f under message, and returns the condition to show until the next attempt.
func (c *Connector) ScheduleRetry(message string, f *Failure) cluster.Condition {
	delay := f.NextDelay(&c.Backoff)
	if f.Retry == RetryRoutine {
		return cluster.Condition{State: control.StateWaiting, NextTry: time.Now().Add(delay)}
	}
	c.Reporter.Log(slog.LevelWarn, message, "state", f.State, "retry_in", delay.Round(time.Millisecond), "err", f.Err)
	return cluster.Condition{State: f.State, Err: f, Attempts: c.Backoff.Failures, NextTry: time.Now().Add(delay)}
}

// Admit waits until the node's load and all limits allow the attempt. It sets a.Show and a.History itself. It fails
// immediately while the server has asked this account to wait. An admitted attempt holds a turn, one of the node's
// places for attempts at that server, until ShowConnected or EndTurn is called, or connect returns to Run. The caller
// must call release when the connection has ended or could not be made.
func (c *Connector) Admit(ctx context.Context, a Attempt) (release func(), _ *Failure) {
	c.EndTurn(nil)     // a redirect has led here
	var cpu *limit.CPU // holds back only the first attempt of a run
	if !c.hasTried {
		cpu = limit.FindCPU(ctx)
		if c.IsRetry {
			c.Env.ConnectLimiter.Cooldowns.End(a.Server, c.Secrets.HashCredentials())
		}
	}
	a.Show, a.History, c.hasTried = c.showTrying, &c.history, true
	f, isPaused := c.checkCooldown(a.Server)
	for f == nil {
		var isProbe bool
		var err error
		if cpu.IsOverloaded() {
			if c.showTrying(control.StateWaiting, nil); cpu.AwaitStart(ctx, limit.FirstConnection) || ctx.Err() != nil {
				cpu = nil
			}
		}
		if isPaused {
			isProbe, err = c.awaitPausedHost(ctx, a.Server)
		}
		if err == nil {
			c.turn, release, err = a.Await(ctx, c.Env.ConnectLimiter, c.Servers)
		}
		if f, ok := err.(*Failure); ok { //nolint:errorlint // Prepare returns it unwrapped
			return nil, f
		} else if errors.Is(err, limit.ErrSkipped) && c.lastErr != nil { // the resource's own error says more
			return nil, ClassifyError(fmt.Errorf("%s; the retry was %w", c.lastErr.Error(), err))
		} else if err != nil {
			return nil, ClassifyError(fmt.Errorf("connect: %w", err))
		}
		if f, isPaused = c.checkCooldown(a.Server); f == nil && (isProbe || !isPaused && !cpu.IsOverloaded()) {
			return release, nil
		}
		c.turn.Cancel()
		c.turn = nil
		if release(); a.Retract != nil {
			a.Retract()
		}
	}
	return nil, f
}

// Bind returns the context for the steps of the admitted attempt; see limit.Turn.Bind.
func (c *Connector) Bind(ctx context.Context) context.Context { return c.turn.Bind(ctx) }

// EndTurn ends the turn of the attempt in progress, if there is one. f is nil for a success.
func (c *Connector) EndTurn(f *Failure) {
	if c.turn == nil {
		return
	}
	c.turn.End(f == nil || !f.IsTemporary())
	if c.turn, c.lastErr = nil, nil; f != nil {
		c.lastErr = f.Err
	}
}

func (c *Connector) showTrying(state string, reason error) {
	c.Gauge.Set(state)
	c.Reporter.ShowTrying(state, reason)
}

// CountAttempt records the result of an attempt to connect to server. f is nil for a success.
func (c *Connector) CountAttempt(server string, f *Failure) {
	c.RecordResponse(server, f)
	if f == nil {
		c.retriedAuth = false
		c.Env.Meter.Connect(c.Key.Kind, metrics.ConnectOK)
		return
	}
	c.Env.Meter.Connect(c.Key.Kind, f.Result)
	if c.Key.ID != "" {
		c.Env.Meter.Rates.Count(c.Key, rates.Errors, 1)
	}
}

// ShowConnected reports that the connection is ready, and logs that with the given attributes.
func (c *Connector) ShowConnected(args ...any) {
	c.EndTurn(nil)
	c.Gauge.Set(control.StateConnected)
	c.Reporter.Show(cluster.Condition{State: control.StateConnected})
	c.Reporter.Log(slog.LevelInfo, "connected", args...)
}
