package tokens

import (
	"context"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// Invalidate removes an access token from memory and from the store. It reports whether the token was still in use.
func (c *Cache) Invalidate(ctx context.Context, token string) bool {
	secrets := c.expireResults(token)
	if len(secrets) > 0 && c.lock(ctx) == nil {
		defer c.unlock()
		if c.record.synchronize(ctx) != nil {
			return true
		}
		for _, secret := range secrets {
			if stored, _ := c.record.get(accessToken, secret); stored == token {
				c.removeStored(secret)
			}
		}
	}
	return len(secrets) > 0
}

// removeStored removes the access token of a Login.Secret from the store. The caller holds c.busy.
func (c *Cache) removeStored(secret string) {
	if stored, _ := c.record.get(accessToken, secret); stored != "" {
		c.record.put(accessToken, secret, "", entry{})
		_ = c.record.save(c.held, false) // at worst, the next holder has the token rejected once more
	}
}

// expireResults marks the results with the token as expired, and returns their Login.Secret.
func (c *Cache) expireResults(token string) (secrets []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, r := range c.results {
		if r.token == token && r.isUsable() {
			c.results[i].expires = time.Now()
			secrets = append(secrets, r.secret)
		}
	}
	return secrets
}

// InvalidateAll drops all access tokens, and ends the backoff of failed logins. It does not block: the store loses its
// access tokens when the run next needs one.
func (c *Cache) InvalidateAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.record.outdated.Store(true)
	for i := range c.results {
		c.results[i].expires = time.Now()
	}
}

// synchronizeRecord is record.synchronize, and then completes InvalidateAll. The caller holds c.busy.
func (c *Cache) synchronizeRecord(ctx context.Context) error {
	if err := c.record.synchronize(ctx); err != nil {
		return err
	}
	if c.record.outdated.Swap(false) && c.record.removeAccessTokens() {
		defer limit.Pause(ctx)()
		_ = c.record.save(c.held, false) // the login that follows writes the record again
	}
	return nil
}
