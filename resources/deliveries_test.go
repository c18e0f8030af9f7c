package resources

import (
	"fmt"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/webhook"
)

// Each error of a webhook.Operator has a status from which a client can decide what to do.
func TestErrorsOfOperatorsHaveTheirStatus(t *testing.T) {
	for err, want := range map[error]int{
		webhook.ErrNoEvent: 404, webhook.ErrWrong: 400, webhook.ErrRefused: 409, state.ErrUnanswered: 504,
		webhook.ErrNotRunning: 409, state.ErrUnconfirmed: 504,
	} {
		got := withHTTPStatus(fmt.Errorf("do it: %w", err), cluster.Key{Kind: webhook.Kind, ID: "shop"})
		if status, ok := server.StatusOf(got); !ok || status != want {
			t.Errorf("%v: %v; want status %d", err, got, want)
		}
	}
}
