package httpclient

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// maxLifetime limits expires_in, which some servers give in milliseconds or as a date.
// maxStatedLifetime only keeps such a number from overflowing.
const maxLifetime, maxStatedLifetime = 24 * time.Hour, 2 * 8760 * time.Hour

// ShareToken adds a run to ps.Tokens, with the login of the first of own that has one. own are the clients for the
// resource's own account, and may be nil. Call it once.
func (ps *Pools) ShareToken(cache *tokens.Cache, own ...*Client) {
	for _, c := range own {
		if c != nil && c.target.Auth.NeedsToken() {
			ps.Tokens.Add(cache, c.prepareLogin)
			return
		}
	}
	ps.Tokens.Add(cache, nil)
}

// prepareLogin returns the login for the current values of the secrets.
func (c *Client) prepareLogin() (tokens.Login, error) {
	_, prepare := c.pinSecrets()
	return prepare()
}

// obtainToken returns a valid token for the current values of the secrets.
func (c *Client) obtainToken(ctx context.Context) (string, error) {
	secret, prepare := c.pinSecrets()
	if token := c.tokens.Lookup(secret); token != "" {
		return token, nil
	}
	l, err := prepare()
	if err != nil {
		return "", err
	}
	if run := c.pools.sample; run != nil {
		return obtainStandIn(ctx, run, l), nil
	}
	return c.tokens.Obtain(ctx, l)
}

// pinSecrets reads the secrets of auth. It returns their tokens.Login.Secret, and a function that builds the login.
func (c *Client) pinSecrets() (secret string, _ func() (tokens.Login, error)) {
	a := &c.target.Auth
	digest := sha256.New()
	_, _ = fmt.Fprintf(digest, "%s%q", a.settingsHash, c.target.TLS.CertFile)
	// pin reads each secret once, so that the digest and the request agree even if a file is being replaced.
	pin := func(name string, secret specs.Secret) specs.Secret {
		value, err := secret.Read()
		if err != nil {
			return secret // the request reports the error if it needs the secret
		}
		_, _ = fmt.Fprintf(digest, "%q%q", name, value)
		return makeSecret(value)
	}
	var prepare func(*Client) (tokens.Login, error)
	var endpoint string
	if a.login != nil {
		l := *a.login
		l.Secrets, l.Headers = maps.Clone(l.Secrets), maps.Clone(l.Headers)
		for _, name := range slices.Sorted(maps.Keys(l.Secrets)) {
			l.Secrets[name] = pin(name, l.Secrets[name])
		}
		var sources []byte // stored tokens depend on the order: all names, then the templates
		for _, name := range slices.Sorted(maps.Keys(l.Headers)) {
			if h := l.Headers[name]; h.Template == nil {
				l.Headers[name] = placeholder.Header[loginEnv]{Written: pin(name, h.Written)}
			} else {
				pin(name, specs.Secret{})
				source, _ := h.Written.Written()
				sources = strconv.AppendQuote(sources, source)
			}
		}
		digest.Write(sources)
		prepare, endpoint = l.prepareLogin, l.URL.Outline
	} else {
		o := *a.oauth2
		o.ClientSecret = pin("", o.ClientSecret)
		prepare, endpoint = o.prepareLogin, o.TokenURL
	}
	secret = string(digest.Sum(nil))
	return secret, func() (tokens.Login, error) {
		l, err := prepare(c)
		// A client certificate may be the only secret, and the token may be bound to it (RFC 8705).
		l.Secret, l.Local = secret, c.target.TLS.CertFile != ""
		l.Servers, l.Server = &c.pools.logins, httpx.HostOf(endpoint)
		return l, err
	}
}

func makeSecret(value string) specs.Secret {
	return specs.Literal(value) // decoding would refuse a value that contains "${"
}

// hashSettings returns a digest of the fields of an auth block that decide which token it gets, other than secrets.
func hashSettings(auth []byte) string {
	fields := parseFields(auth)
	for _, name := range []string{"method", "header", "prefix", "headers", "secrets", "client_secret"} {
		delete(fields, name)
	}
	sorted, _ := json.Marshal(fields) // they were decoded from JSON
	return fmt.Sprintf("%x", sha256.Sum256(sorted))
}
