// Package urgency marks the requests to etcd that are in no hurry:
//
//   - A lease renewal on which no resource or lock depends. Package lease takes any other renewal as a sign that the
//     process holds something, and then replaces its connections to etcd in a hurry.
//   - The write of a cursor or an intent, which package state may delay briefly so that it shares a request.
package urgency

import "context"

type lowKey struct{}

// WithLow returns a child of ctx for which IsLow is true.
func WithLow(ctx context.Context) context.Context {
	//nolint:forbidigo // it passes through cluster.Store.Renew and state.Page.Write
	return context.WithValue(ctx, lowKey{}, true)
}

// IsLow reports whether ctx derives from a result of WithLow.
func IsLow(ctx context.Context) bool { return ctx.Value(lowKey{}) != nil }
