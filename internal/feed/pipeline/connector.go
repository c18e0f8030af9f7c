package pipeline

import (
	"context"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/cluster"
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
	Gauge    *Gauge
	Backoff  resources.Pauses

	retriedAuth bool // the last attempt followed a renewal of the credentials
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
// when its connection has ended. Run returns the cause of ctx, or a permanent error for RetryNever.
//
// A token may expire early. So rejected credentials that have been renewed get one immediate retry, which is not
// reported.
func (c *Connector) Run(ctx context.Context, connect func() *Failure) error {
	for {
		f := connect()
		if err := resources.Cause(ctx); err != nil {
			return err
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
		condition := c.ScheduleRetry("connection lost", f)
		c.Gauge.Set(f.State)
		c.Reporter.Show(condition)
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
	c.Reporter.Log(slog.LevelWarn, message, "state", f.State, "retry_in", delay.Round(time.Millisecond), "err", f.Err)
	return cluster.Condition{State: f.State, Err: f, Attempts: c.Backoff.Failures, NextTry: time.Now().Add(delay)}
}

// Admit waits until limit allows a connection to server, which is also the default of the limit's group. It fails
// immediately while the server has asked this node to wait. The caller must call release when the connection has ended
// or could not be made.
func (c *Connector) Admit(ctx context.Context, server string, limit resources.ConnectLimit) (release func(), _ *Failure) {
	if d := c.Kind.Budgets.Resting(server); d > 0 {
		f := NewFailure(RetryBackoff, "connect: the server reported too many requests, so this node waits for the time that it requested")
		f.Result, f.MinDelay = resources.ConnectThrottled, d
		return nil, f
	}
	if limit.Group == "" {
		limit.Group = server
	}
	release, err := c.Kind.Budgets.Enter(ctx, limit.Group, limit, func(reason error) { c.showTrying(resources.StateWaiting, reason) })
	if err != nil {
		return nil, NewFailure(RetryBackoff, "connect: %w", err)
	}
	c.showTrying(resources.StateConnecting, nil)
	return release, nil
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
	c.Gauge.Set(resources.StateConnected)
	c.Reporter.Show(cluster.Condition{State: resources.StateConnected})
	c.Reporter.Log(slog.LevelInfo, "connected", args...)
}
