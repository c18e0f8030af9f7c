package tokens

import "context"

// fillRefreshAt gives an access token of release 0.3, which stored no RefreshAt, one that follows from its expiry.
func (e *entry) fillRefreshAt() {
	if e.RefreshAt.IsZero() {
		e.RefreshAt = chooseRefreshTime(0, e.Expires)
	}
}

// obtainShared is obtainResult, but replaces an access token that release 0.7 has stored. Nothing says whether such a
// token contains a refresh token.
func (c *Cache) obtainShared(ctx context.Context, l Login) result {
	r := c.obtainResult(ctx, l)
	if r.err != nil || r.sharing != nil {
		return r
	}
	c.Invalidate(ctx, r.token)
	return c.obtainResult(ctx, l)
}
