package stall

import "context"

type retryKey struct{}

// MarkRetry returns the context for a run that an operator's retry has caused.
func MarkRetry(ctx context.Context) context.Context { return context.WithValue(ctx, retryKey{}, true) }

// IsRetry reports whether ctx belongs to a run that an operator's retry has caused. Such a run should not rely on what
// the failing run has cached.
func IsRetry(ctx context.Context) bool { return ctx.Value(retryKey{}) != nil }
