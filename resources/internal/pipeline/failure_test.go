package pipeline

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Only a rejection of the resource's own credentials is auth_failed, whichever kind meets it.
func TestOnlyRejectedCredentialsAreAuthFailed(t *testing.T) {
	classify := func(r Response) *Failure { return ClassifyResponse("connect", r) }
	var rules relink.Rules
	if err := json.Unmarshal([]byte(`[{"when": "data.error.code == 7", "do": "auth_failed"}]`), &rules); err != nil {
		t.Fatal(err)
	}
	declared := []byte(`{"error": {"code": 7, "message": "rate limit"}}`)
	for name, test := range map[string]struct {
		failure *Failure
		auth    bool
		retry   Retry
	}{
		"401":                    {classify(Response{Status: 401}), true, RetryAuth},
		"403":                    {classify(Response{Status: 403}), true, RetryAuth},
		"403 for a rate limit":   {classify(Response{Status: 403, Body: []byte("API Rate Limit exceeded")}), false, RetryBackoff},
		"403 with Retry-After":   {classify(Response{Status: 403, RetryAfter: time.Minute}), false, RetryBackoff},
		"401 of another origin":  {classify(Response{Status: 401, Anonymous: true}), false, RetryBackoff},
		"403 of a firewall":      {classify(Response{Status: 403, Header: http.Header{"Content-Type": {"text/html"}}}), false, RetryAuth},
		"404":                    {classify(Response{Status: 404}), false, RetryBackoff},
		"401 after a login":      {classify(Response{Status: 401, HasLogin: true}), false, RetryAuth},
		"403 after a login":      {classify(Response{Status: 403, HasLogin: true}), false, RetryAuth},
		"403 that is declared":   {classify(Response{Status: 403, HasLogin: true, Rules: rules, Body: declared}), true, RetryAuth},
		"403 that is not":        {classify(Response{Status: 403, Rules: rules}), false, RetryAuth},
		"declared elsewhere":     {classify(Response{Status: 403, Anonymous: true, Rules: rules, Body: []byte(`{"error": {"code": 7}}`)}), false, RetryBackoff},
		"an unexplained refusal": {ClassifyError(fmt.Errorf("log in: %w", tokens.ErrUnexplained)), false, RetryAuth},
		"a revoked grant":        {ClassifyError(fmt.Errorf("log in: %w", tokens.ErrRefused)), true, RetryAuth},
		"a wrong client":         {ClassifyError(fmt.Errorf("log in: %w", tokens.ErrMisconfigured)), false, RetryAuth},
		"a missing password":     {ClassifyError(&redisconn.ReplyError{Code: "NOAUTH"}), true, RetryAuth},
		"a key of another type":  {ClassifyError(&redisconn.ReplyError{Code: "WRONGTYPE"}), false, RetryMax},
	} {
		f := test.failure
		if (f.State == control.StateAuthFailed) != test.auth || (f.Result == metrics.ConnectAuth) != test.auth || f.Retry != test.retry {
			t.Errorf("%s: state %s, result %s and retry %d; want auth %t and retry %d", name, f.State, f.Result, f.Retry, test.auth, test.retry)
		}
	}
}

// Renewed credentials get one immediate retry that is not reported, and another only after a connection.
func TestOneRetryAfterARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, `{}`, cluster.Claim{})
		c := r.NewConnector(&limit.Servers{}, new(pacing.DefaultReconnect(time.Second, time.Minute)), nil)
		var immediate []bool
		var last time.Time
		err := c.Run(t.Context(), func() *Failure {
			immediate, last = append(immediate, time.Now().Equal(last)), time.Now()
			switch len(immediate) {
			case 4:
				c.CountAttempt("", nil)
				return NewFailure(RetrySlow, "closed")
			case 6:
				return NewFailure(RetryNever, "fatal")
			}
			f := ClassifyResponse("connect", Response{Status: 401})
			f.Renewed = true
			return f
		})
		if want := []bool{false, true, false, false, false, true}; !slices.Equal(immediate, want) || !cluster.IsPermanent(err) {
			t.Errorf("immediate attempts: %v, then %v; want %v and a permanent error", immediate, err, want)
		}
		r.expectError("closed")
	})
}
