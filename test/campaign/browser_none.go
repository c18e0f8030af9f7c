//go:build linux && !e2e

package campaign

import (
	"context"
	"errors"
)

// Without the tag e2e no test plays a campaign, so this file stands in for browser.go, whose imports are slow to
// compile.

func hasBrowser() bool { return false }

func (*campaign) openTab(string) context.Context { return context.Background() }

func evaluate[T any](context.Context, string) (result T, err error) {
	return result, errors.ErrUnsupported
}
