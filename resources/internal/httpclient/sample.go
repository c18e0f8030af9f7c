package httpclient

import (
	"context"
	"net/http"

	"github.com/drm-cluster/drm/resources/internal/sample"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// sendToSample is send for a spec that is tried on a sample. A delivery or a login gets no response, but sample.ErrEnd.
func (c *Client) sendToSample(ctx context.Context, run *sample.Run, r *request) (*http.Response, *exchange, error) {
	stepType := run.RequestType
	if r.isMessage {
		stepType = "output"
	} else if r.mode == "" {
		stepType = "login"
	}
	run.AddRequest(stepType, r.method+" "+r.url, r.header, c.target.Auth.Header(), r.body)
	if stepType != run.RequestType {
		return nil, nil, sample.ErrEnd
	}
	resp, err := run.Respond()
	if err != nil {
		return nil, nil, err
	}
	x, _, err := newExchange(ctx, r)
	return resp, x, err
}

// obtainStandIn adds the request of a login to the report, once, and returns a stand-in for its token. It bypasses the
// token cache, which sends a refresh with a context of its own.
func obtainStandIn(ctx context.Context, run *sample.Run, l tokens.Login) string {
	if run.IsFirst("login " + l.Secret) {
		run.Unknown = append(run.Unknown, "token")
		_, err := l.Request(ctx, l.RefreshToken)
		run.Fail(err)
	}
	return sample.StandIn
}
