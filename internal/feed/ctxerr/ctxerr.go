// Package ctxerr replaces the error of an interrupted request with the reason for the interruption. Clients report only
// "context canceled" or "deadline exceeded", while the cause names the timeout or the lost claim.
package ctxerr

import (
	"cmp"
	"context"

	"github.com/drm-cluster/drm/resources"
)

// PreferCause returns the reason why work under ctx must stop, or err if it may continue. Like resources.Cause, it
// notices a lost claim even if ctx has not ended.
func PreferCause(ctx context.Context, err error) error { return cmp.Or(resources.Cause(ctx), err) }

// PreferCauseIfEnded is like PreferCause, but returns err as long as ctx has not ended.
func PreferCauseIfEnded(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return err
	}
	return PreferCause(ctx, err)
}
