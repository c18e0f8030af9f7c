package webhook

import (
	"context"

	"github.com/drm-cluster/drm/resources/post"
)

// login is the state of the login that precedes a delivery if the run has no access token. The delivery has no intent,
// permit or connection slot meanwhile, so a token endpoint that hangs holds up nobody at the receiver.
type login struct {
	pending bool
	ended   bool  // the next delivery may start
	err     error // with which that delivery fails
}

// needsLogin reports whether the next delivery has to wait for a login.
func (a *admission) needsLogin() bool {
	return a.spec.Auth.NeedsToken() && (a.login.pending || !a.login.ended && !a.tokens.HasToken())
}

// requestLogin starts a login if a delivery is waiting for one.
func (a *admission) requestLogin() {
	if a.shortage == needsToken && !a.login.pending {
		a.login.pending = true
		a.group.Go(func() { a.grants <- grant{kind: loggedIn, err: a.sender.logIn(a.ctx)} })
	}
}

// logIn gets an access token within the spec's timeout. Its error is that of an attempt that was not sent.
func (s *sender) logIn(ctx context.Context) error {
	ctx, cancel := s.withTimeout(ctx)
	defer cancel()
	if _, _, err := s.poster.Authorize(ctx); err != nil {
		return truncateError(s.secrets.HideError(&post.Error{URL: s.spec.Secrets.RedactURL(s.spec.URL), Err: err}))
	}
	return nil
}
