package pipeline

import (
	"context"
	"errors"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// longPause is how long an attempt waits for a paused host before its status shows errHostPaused.
const longPause = 10 * time.Second

var errHostPaused = errors.New("the server reported too many requests for several accounts in a row, so this node sends it only " +
	"single requests until one is served; drm retry ends the pause")

// RecordResponse tells the node's limit.Cooldowns how server has responded. f is nil for a success.
func (c *Connector) RecordResponse(server string, f *Failure) {
	cooldowns := &c.Env.ConnectLimiter.Cooldowns
	switch {
	case f == nil:
		if c.wasServed = true; cooldowns.HasRefused(server) {
			cooldowns.RecordServed(server, c.Secrets.HashCredentials())
		}
	case httpx.IsRateLimit(f.Status):
		c.wasServed = false
		cooldowns.Begin(server, c.Secrets.HashCredentials(), f.MinDelay)
	}
}

// checkCooldown returns a Failure while server has asked this account to wait, and reports whether it is paused for
// all.
func (c *Connector) checkCooldown(server string) (_ *Failure, isPaused bool) {
	cooldowns := &c.Env.ConnectLimiter.Cooldowns
	if !cooldowns.HasRefused(server) {
		return nil, false
	}
	left, isPaused := cooldowns.Check(server, c.Secrets.HashCredentials())
	if left == 0 {
		return nil, isPaused
	}
	f := NewFailure(RetryBackoff, "connect: the server reported too many requests to a resource with the same credentials, "+
		"so this one waits for the time that it requested; drm retry ends the wait")
	f.Result, f.MinDelay = metrics.ConnectThrottled, left
	return f, isPaused
}

// awaitPausedHost is limit.Cooldowns.Await, and shows the wait.
func (c *Connector) awaitPausedHost(ctx context.Context, server string) (isProbe bool, _ error) {
	defer func(began time.Time) { c.PausedFor += time.Since(began) }(time.Now())
	c.showTrying(control.StateWaiting, nil)
	defer times.CallAfter(longPause, func() { c.showTrying(control.StateWaiting, errHostPaused) })()
	return c.Env.ConnectLimiter.Cooldowns.Await(ctx, server, c.wasServed)
}
