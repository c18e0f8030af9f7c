package httpclient

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/icholy/digest"
	"golang.org/x/net/http/httpguts"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Auth is the "auth" field of a spec: how requests are authenticated. The zero Auth is {"type": "none"}. Client
// certificates are configured in "tls".
type Auth struct {
	basic  *passwordAuth
	digest *passwordAuth
	header *headerAuth // bearer, api_key
	oauth2 *oauth2
	login  *login

	settingsHash string // of oauth2 and login: see hashSettings
}

// passwordAuth holds the settings of the auth types basic and digest.
type passwordAuth struct {
	Type     string       `json:"type"`
	Username string       `json:"username"`
	Password specs.Secret `json:"password"`
}

// headerAuth holds the settings of the auth types bearer and api_key, which send a secret in a header.
type headerAuth struct {
	name, prefix string // the header's name, and the text before the secret
	secret       specs.Secret
}

const authTypes = "none, basic, digest, bearer, api_key, oauth2_client_credentials, login"

// SpecTypes returns the auth types, for the JSON Schema.
func (*Auth) SpecTypes() []string { return strings.Split(authTypes, ", ") }

// UnmarshalJSON decodes the auth field strictly. Its member "type" selects the other fields.
func (a *Auth) UnmarshalJSON(b []byte) error {
	var typed struct {
		Type any `json:"type"`
	}
	if err := json.Unmarshal(b, &typed); err != nil {
		return specs.Invalid("", `must be an object, such as {"type": "none"}`)
	}
	*a = Auth{}
	switch typed.Type {
	case "none":
		var only struct {
			Type string `json:"type"`
		}
		return specs.Decode(b, &only)
	case "basic":
		a.basic = &passwordAuth{}
		return specs.Decode(b, a.basic)
	case "digest":
		a.digest = &passwordAuth{}
		return specs.Decode(b, a.digest)
	case "bearer":
		return a.decodeBearer(b)
	case "api_key":
		return a.decodeAPIKey(b)
	case "oauth2_client_credentials":
		a.oauth2, a.settingsHash = &oauth2{Style: styleBasic, Header: "Authorization"}, hashSettings(b)
		return specs.Decode(b, a.oauth2)
	case "login":
		a.login, a.settingsHash = defaultLogin(), hashSettings(b)
		a.login.hasLifetime = parseFields(b)["lifetime"] != nil
		return specs.Decode(b, a.login)
	case nil:
		return specs.Invalid("type", "is missing; known types are "+authTypes)
	}
	return specs.Invalid("type", fmt.Sprintf("is %q; known types are %s", fmt.Sprint(typed.Type), authTypes))
}

// decodeBearer decodes the settings of the auth type bearer.
func (a *Auth) decodeBearer(b []byte) error {
	var bearer struct {
		Type  string       `json:"type"`
		Token specs.Secret `json:"token"`
	}
	err := specs.Decode(b, &bearer)
	a.header = &headerAuth{name: "Authorization", prefix: "Bearer ", secret: bearer.Token}
	return err
}

// decodeAPIKey decodes the settings of the auth type api_key.
func (a *Auth) decodeAPIKey(b []byte) error {
	var key struct {
		Type   string       `json:"type"`
		Header string       `json:"header"`
		Value  specs.Secret `json:"value"`
	}
	key.Header = "X-Api-Key"
	err := specs.Decode(b, &key)
	a.header = &headerAuth{name: http.CanonicalHeaderKey(key.Header), secret: key.Value}
	return err
}

// Check validates the settings, and checks the login or token URL against n.
func (a *Auth) Check(n *egress.Network) error {
	switch {
	case a.basic != nil:
		return errors.Join(
			specs.InvalidIf(a.basic.Username == "", "auth.username", "is missing"),
			specs.InvalidIf(strings.Contains(a.basic.Username, ":"), "auth.username",
				"contains a colon, which basic authentication uses to separate the password"),
		)
	case a.digest != nil:
		return specs.InvalidIf(a.digest.Username == "", "auth.username", "is missing")
	case a.header != nil:
		return errors.Join(
			specs.InvalidIf(!httpguts.ValidHeaderFieldName(a.header.name), "auth.header", "must be the name of a header"),
			specs.InvalidIf(a.header.secret == specs.Secret{}, "auth", "has no token or value, which its type needs"),
		)
	case a.oauth2 != nil:
		return a.oauth2.check(n)
	case a.login != nil:
		return a.login.check(n)
	}
	return nil
}

// checkTokenHeader validates auth.header for the types that request a token.
func checkTokenHeader(name string) error {
	return specs.InvalidIf(name != "" && !httpguts.ValidHeaderFieldName(name), "auth.header", `must be the name of a header, or "" for none`)
}

// NeedsToken reports whether a token or a session must be requested first.
func (a *Auth) NeedsToken() bool { return a.oauth2 != nil || a.login != nil }

// LoginURL returns the URL at which that token is requested, or "".
func (a *Auth) LoginURL() string {
	switch {
	case a.oauth2 != nil:
		return a.oauth2.TokenURL
	case a.login != nil:
		return a.login.URL.Outline
	}
	return ""
}

// tokenPrefix returns the text before that token in its header.
func (a *Auth) tokenPrefix() string {
	if a.login != nil {
		return a.login.Prefix
	}
	return "Bearer "
}

// Digest reports whether the auth type is digest. Each request is then signed individually, so Client.Header returns no
// credentials.
func (a *Auth) Digest() bool { return a.digest != nil }

// Header returns the name of the header that carries the credentials, or "" if there is none.
func (a *Auth) Header() string {
	switch {
	case a.header != nil:
		return a.header.name
	case a.basic != nil || a.digest != nil:
		return "Authorization"
	case a.oauth2 != nil:
		return a.oauth2.Header
	case a.login != nil:
		return a.login.Header
	}
	return ""
}

// setAuthHeader adds the target's credentials to h, and returns its access token, if it has one. It may read a file or
// request a token. Errors never include a secret.
func (c *Client) setAuthHeader(ctx context.Context, h http.Header) (token tokens.Access, err error) {
	name, value := c.target.Auth.Header(), ""
	switch a := &c.target.Auth; {
	case a.header != nil:
		value, err = a.header.secret.Read()
		value = a.header.prefix + value
	case a.basic != nil:
		value, err = a.basic.Password.Read()
		value = "Basic " + base64.StdEncoding.EncodeToString([]byte(a.basic.Username+":"+value))
	case a.NeedsToken():
		if value, err = c.obtainToken(ctx); err == nil {
			c.tokens.Secrets.Add(a.settingsHash, value)
			token = tokens.Access{Value: value, Client: c.tokens, End: c.tokens.FindEnd(value)}
		}
		value = a.tokenPrefix() + value
	default:
		return token, nil
	}
	if err != nil {
		return token, fmt.Errorf("authenticate: %w", err)
	}
	if !httpguts.ValidHeaderFieldValue(value) {
		return token, errors.New("authenticate: the secret of auth contains a line break or another control character")
	}
	if name != "" {
		h.Set(name, value)
	}
	return token, nil
}

// digestState holds the server's latest challenge for digest authentication (RFC 7616). The server sends a challenge in
// its 401 response to the first request, and later requests reuse it.
type digestState struct {
	mu         sync.Mutex
	challenge  *digest.Challenge // nil until the first challenge
	nonceCount int               // requests signed with the challenge
}

// withDigestAuth calls try to send r. If the target uses digest authentication, it signs r first, and retries once
// after a 401 with a new challenge.
func (c *Client) withDigestAuth(r *request, try func() (status int, header http.Header, err error)) error {
	for isRetry := false; ; isRetry = true {
		if err := c.setDigestHeader(r); err != nil {
			return c.newError(r.url, err, false)
		}
		status, header, err := try()
		if err != nil || isRetry || c.target.Auth.digest == nil || status != http.StatusUnauthorized || !c.digest.storeChallenge(header) {
			return err
		}
	}
}

// storeChallenge stores the digest challenge in h, and reports whether there is one with a supported algorithm.
func (s *digestState) storeChallenge(h http.Header) bool {
	challenge, err := digest.FindChallenge(h)
	if err != nil || !digest.CanDigest(challenge) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.challenge, s.nonceCount = challenge, 0
	return true
}

// setDigestHeader sets the Authorization header of r. It does nothing without digest authentication or before the first
// challenge.
func (c *Client) setDigestHeader(r *request) error {
	creds := c.target.Auth.digest
	c.digest.mu.Lock()
	defer c.digest.mu.Unlock()
	if creds == nil || c.digest.challenge == nil {
		return nil
	}
	password, err := creds.Password.Read()
	if err != nil {
		return fmt.Errorf("authenticate: %w", err)
	}
	u, err := url.Parse(r.url)
	if err != nil {
		return err
	}
	c.digest.nonceCount++
	credentials, err := digest.Digest(c.digest.challenge, digest.Options{
		Method: r.method, URI: u.RequestURI(), Count: c.digest.nonceCount, Username: creds.Username, Password: password,
		GetBody: func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(r.body)), nil },
	})
	if err != nil {
		return fmt.Errorf("authenticate: %w", err)
	}
	r.header = r.header.Clone() // net/http may still be reading the headers of the rejected request
	r.header.Set("Authorization", credentials.String())
	return nil
}
