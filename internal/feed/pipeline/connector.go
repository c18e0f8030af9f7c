package pipeline

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/feed/rates"
	"github.com/drm-cluster/drm/resources"
)

// Reporter shows the condition of a connection. It is a Feed, or stands for the feeds that share the connection.
type Reporter interface {
	Show(cluster.Condition)
	ShowTrying(state string, reason error)
	Log(level slog.Level, message string, args ...any)
}

// Connector decides when one connection is made again, and reports its state. It is not safe for concurrent use.
type Connector struct {
	Kind     *Kind
	Key      cluster.Key // without an ID if the connection is shared
	Reporter Reporter
	Gauge    *Gauge // nil if the Reporter counts the connection
	Backoff  resources.Pauses

	turn        *limit.Turn // of the attempt in progress, or nil
	retriedAuth bool        // the last attempt followed a renewal of the credentials
	unanswered  bool        // the last attempt that was made got no response
}

// NewConnector returns the Connector for the feed's own connection. past is Claim.Past, whose backoff it continues.
func (f *Feed) NewConnector(r *resources.Reconnect, past *cluster.Condition) Connector {
	c := Connector{Kind: f.kind, Key: f.key, Reporter: f, Gauge: &f.Gauge, Backoff: r.Pauses(0)}
	if past != nil {
		c.Backoff.Failures = past.Attempts
	}
	return c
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
			_ = c.Kind.Processor.Admit(ctx) // connect notices the end of ctx
		}
		f = connect()
		c.EndTurn(f)
		if err := resources.Cause(ctx); err != nil {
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
		c.Kind.Processor.Run(ctx, func() { // masking the secrets in an error costs as much as a handshake
			condition = c.ScheduleRetry("connection lost", f)
			c.Gauge.Set(f.State)
			c.Reporter.Show(condition)
		})
		if err := resources.Wait(ctx, time.Until(condition.NextTry)); err != nil {
			return err
		}
	}
}

// CanRenew reports whether Run would retry immediately after a renewal of the credentials.
func (c *Connector) CanRenew() bool { return !c.retriedAuth }

// ScheduleRetry advances the backoff, logs f under message, and returns the condition to show until the next attempt.
func (c *Connector) ScheduleRetry(message string, f *Failure) cluster.Condition {
	delay := f.NextDelay(&c.Backoff)
	if f.Retry == RetryRoutine {
		return cluster.Condition{State: resources.StateWaiting, NextTry: time.Now().Add(delay)}
	}
	c.Reporter.Log(slog.LevelWarn, message, "state", f.State, "retry_in", delay.Round(time.Millisecond), "err", f.Err)
	return cluster.Condition{State: f.State, Err: f, Attempts: c.Backoff.Failures, NextTry: time.Now().Add(delay)}
}

// Admit waits until an attempt may be made; see Attempt, whose Show and Deferred it sets. It fails immediately while
// the server has asked this node to wait. The attempt's turn lasts until ShowConnected or EndTurn, or until it has
// failed. The caller must call release when the connection has ended or could not be made.
func (c *Connector) Admit(ctx context.Context, a Attempt) (release func(), _ *Failure) {
	c.EndTurn(nil) // a redirect has led here
	if f := c.checkRest(a.Server); f != nil {
		return nil, f
	}
	a.Show, a.Deferred = c.showTrying, c.unanswered
	turn, release, err := a.Await(ctx, c.Kind.Budgets, &c.Kind.Servers)
	if f, ok := err.(*Failure); ok { //nolint:errorlint // Prepare returns it unwrapped
		return nil, f
	} else if err != nil {
		return nil, ClassifyError(fmt.Errorf("connect: %w", err))
	}
	if f := c.checkRest(a.Server); f != nil {
		turn.Cancel()
		release()
		return nil, f
	}
	c.turn = turn
	return release, nil
}

// checkRest returns a Failure while server has asked this node to wait.
func (c *Connector) checkRest(server string) *Failure {
	d := c.Kind.Budgets.Resting(server)
	if d <= 0 {
		return nil
	}
	f := NewFailure(RetryBackoff, "connect: the server reported too many requests, so this node waits for the time that it requested")
	f.Result, f.MinDelay = resources.ConnectThrottled, d
	return f
}

// Bind returns the context for the steps of the admitted attempt; see limit.Turn.Bind.
func (c *Connector) Bind(ctx context.Context) context.Context { return c.turn.Bind(ctx) }

// EndTurn ends the turn of the attempt in progress, if there is one. f is nil for a success.
func (c *Connector) EndTurn(f *Failure) {
	if c.turn != nil {
		c.turn.End(f == nil || !f.IsTemporary())
		c.turn, c.unanswered = nil, f != nil && f.Status == 0
	}
}

func (c *Connector) showTrying(state string, reason error) {
	c.Gauge.Set(state)
	c.Reporter.ShowTrying(state, reason)
}

// CountAttempt records the result of an attempt to connect to server. f is nil for a success. A response that says that
// this node makes too many requests delays all its connections to the server.
func (c *Connector) CountAttempt(server string, f *Failure) {
	if f == nil {
		c.retriedAuth = false
		c.Kind.Meter.Connect(c.Key.Kind, resources.ConnectOK)
		return
	}
	c.Kind.Meter.Connect(c.Key.Kind, f.Result)
	if c.Key.ID != "" {
		c.Kind.Meter.Rates.Count(c.Key, rates.Errors, 1)
	}
	if resources.TooMany(f.Status) {
		c.Kind.Budgets.Rest(server, f.MinDelay)
	}
}

// ShowConnected reports that the connection is ready, and logs that with the given attributes.
func (c *Connector) ShowConnected(args ...any) {
	c.EndTurn(nil)
	c.Gauge.Set(resources.StateConnected)
	c.Reporter.Show(cluster.Condition{State: resources.StateConnected})
	c.Reporter.Log(slog.LevelInfo, "connected", args...)
}
