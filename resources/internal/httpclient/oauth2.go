package httpclient

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// The ways to send the client secret to the token endpoint (RFC 6749, section 2.3.1).
const (
	styleBasic = "basic" // in the Authorization header
	styleBody  = "body"  // in the form
)

// oauth2 holds the settings of the auth type oauth2_client_credentials (RFC 6749, section 4.4).
type oauth2 struct {
	Type         string       `json:"type"`
	TokenURL     string       `json:"token_url"`
	ClientID     string       `json:"client_id"`
	ClientSecret specs.Secret `json:"client_secret"`
	Scopes       []string     `json:"scopes"`
	Audience     string       `json:"audience"` // not in the RFC, but some providers require it
	Style        string       `json:"style" oneof:"basic body"`
	Header       string       `json:"header"` // empty: only placeholders carry the token
}

func (o *oauth2) check(n *egress.Network) error {
	return errors.Join(
		specs.InvalidIf(o.ClientID == "", "auth.client_id", "is missing"),
		specs.InvalidIf(o.ClientSecret == specs.Secret{}, "auth.client_secret", "is missing"),
		n.CheckURL("auth.token_url", o.TokenURL),
		checkTokenHeader(o.Header),
	)
}

// defaultLifetime is the lifetime of a token whose response has no expires_in.
const defaultLifetime = 5 * time.Minute

// prepareLogin reads the client secret and returns the callback with which the token cache requests a token.
func (o *oauth2) prepareLogin(c *Client) (tokens.Login, error) {
	secret, err := o.ClientSecret.Read()
	return tokens.Login{Request: func(ctx context.Context, _ string) (tokens.Grant, error) { return o.requestToken(ctx, c, secret) }}, err
}

// requestToken calls the token endpoint.
func (o *oauth2) requestToken(ctx context.Context, c *Client, secret string) (grant tokens.Grant, err error) {
	form := url.Values{"grant_type": {"client_credentials"}}
	if len(o.Scopes) > 0 {
		form.Set("scope", strings.Join(o.Scopes, " "))
	}
	if o.Audience != "" {
		form.Set("audience", o.Audience)
	}
	r := request{method: http.MethodPost, url: o.TokenURL, header: http.Header{}, needsBody: true}
	r.header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.header.Set("Accept", "application/json")
	if o.Style == styleBody {
		form.Set("client_id", o.ClientID)
		form.Set("client_secret", secret)
	} else {
		basic := &http.Request{Header: r.header}
		basic.SetBasicAuth(url.QueryEscape(o.ClientID), url.QueryEscape(secret))
	}
	r.body = []byte(form.Encode())
	resp, err := c.do(ctx, &r)
	if err != nil {
		return grant, fmt.Errorf("request a token: %w", err)
	}
	fields := parseFields(resp.Body)
	token, _ := fields["access_token"].(string)
	if resp.Status/100 != 2 || !isUsableToken(token) {
		grant.RetryAfter, err = c.explainFailure("auth.token_url", &r, resp, []string{secret})
		if resp.Status/100 == 2 && !tokens.IsRejection(err) {
			err = fmt.Errorf("%w, without an access_token; is it the right URL?", err)
		}
		return grant, err
	}
	// Servers have many names for a bearer token. Only these types are known to need a signature with each request.
	if typ := strings.ToLower(fmt.Sprint(fields["token_type"])); slices.Contains([]string{"mac", "dpop", "pop"}, typ) {
		return grant, fmt.Errorf("auth.token_url gave a token of type %s; drm can only use bearer tokens", typ)
	}
	return tokens.Grant{
		AccessToken: token, Lifetime: readLifetime(fields, expiresName, defaultLifetime, maxLifetime),
		AccessLifetime: readLifetime(fields, expiresName, 0, maxStatedLifetime),
	}, nil
}
