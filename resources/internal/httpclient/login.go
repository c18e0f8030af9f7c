package httpclient

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// login holds the settings of the auth type login: a custom request whose response contains a temporary credential,
// such as a token or a cookie.
type login struct {
	placeholder.Request[loginEnv]

	Type   string                                 `json:"type"`
	Method string                                 `json:"method" oneof:"GET POST PUT"`
	Body   placeholder.Template[loginEnv]         `json:"body"`   // JSON, or a form
	Token  expr.Expression[loginResponseEnv, any] `json:"token"`  // extracts the credential from the response
	Header string                                 `json:"header"` // empty: only placeholders carry the credential
	Prefix string                                 `json:"prefix"` // text before the credential in the header
	Life   cluster.Duration                       `json:"lifetime" min:"1s" max:"8760h"`

	hasLifetime bool // the spec sets Life
}

// loginEnv is the environment of a login's placeholders.
type loginEnv = placeholder.Common

// loginResponseEnv is the environment of a login's token expression.
type loginResponseEnv struct {
	Data    any               `expr:"data"`    // the body as JSON; text if it is not JSON
	Headers map[string]string `expr:"headers"` // names in lower case
	Cookies string            `expr:"cookies"` // the cookies that the response sets, formatted as a Cookie header
}

func defaultLogin() *login {
	return &login{Method: http.MethodPost, Header: "Authorization", Prefix: "Bearer ", Life: cluster.Duration(time.Hour)}
}

// check compiles the URL, and validates the login settings.
func (l *login) check(n *egress.Network) error {
	return errors.Join(
		l.Request.Check("auth.", false, n.CheckURL),
		placeholder.Check("auth.body", l.Body, l.Secrets),
		specs.InvalidIf(l.Method == http.MethodGet && len(l.Body) > 0, "auth.body", `is set, but method "GET" has no body`),
		specs.InvalidIf(l.Token.Empty(), "auth.token", `is missing; set an expression that extracts it from the response, such as "data.access_token", or "cookies" with the header Cookie`),
		checkTokenHeader(l.Header),
		placeholder.CheckToken("auth.body", l.Body, false),
	)
}

// refreshPattern matches the names of a refresh token: in a request, in a response and among the secrets.
const refreshPattern = `refresh(?:[_-]?token)?`

// refreshField matches a refresh token in a form or a query (group 1), or in JSON (group 2).
var refreshField = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)(?:^|[?&])refresh[_-]?token=([^&\s"]+)|"` + refreshPattern + `"\s*:\s*("(?:[^"\\]|\\.)+")`)
})

// refreshLabel matches the name of a refresh token among cookies, in a form or in JSON.
var refreshLabel = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)` + refreshPattern + `(?:=|"\s*:)`) })

// hasRefreshToken reports whether credential, which auth.token has found, contains one of the known refresh tokens, or
// anything that is named like one.
func hasRefreshToken(credential string, known ...string) bool {
	return refreshLabel().MatchString(credential) || slices.ContainsFunc(known, func(token string) bool {
		return token != "" && (strings.Contains(credential, token) || strings.Contains(credential, url.QueryEscape(token)))
	})
}

// replaceRefreshToken returns the refresh token in a URL or a body, if any, and the text with current in its place.
func replaceRefreshToken(text, current string) (found, replaced string) {
	for _, at := range refreshField().FindAllStringSubmatchIndex(text, -1) {
		start, end, encoded := max(at[2], at[4]), at[1], []byte(url.QueryEscape(current))
		found, err := url.QueryUnescape(text[start:end])
		if at[4] >= 0 {
			err = json.Unmarshal([]byte(text[start:end]), &found)
			encoded, _ = json.Marshal(current) // a string always encodes
		}
		switch _, notFlag := strconv.ParseBool(found); {
		case err != nil || notFlag == nil: // refresh_token=true requests a refresh token
		case current == "" || current == found:
			return found, text
		default:
			return found, text[:start] + string(encoded) + text[end:]
		}
	}
	return "", text
}

// buildRequest returns the login request and the configured refresh token, if there is one. Unless current is empty,
// the request has it in place of that token. Without a Content-Type in the spec, the body is JSON or else a form.
func (l *login) buildRequest(c *Client, current string) (r *request, configured string, err error) {
	filler := placeholder.Filler[loginEnv]{Values: loginEnv{Time: time.Now()}, Secrets: l.Secrets, Hidden: c.tokens.Secrets}
	r = &request{method: l.Method}
	r.header, err = l.Headers.Read(1)
	if err != nil {
		return nil, "", err
	}
	if err := l.fillRequest(r, filler); err != nil {
		return nil, "", err
	}
	if configured, err = l.useRefreshToken(r, &filler, current); err != nil {
		return nil, "", err
	}
	if r.header.Get("Content-Type") == "" && l.Method != http.MethodGet {
		r.header.Set("Content-Type", placeholder.FormType)
		if json.Valid(r.body) {
			r.header.Set("Content-Type", "application/json")
		}
	}
	return r, configured, filler.FillHeaders(l.Headers, r.header, r.method, r.url, r.body)
}

// useRefreshToken puts current, unless it is empty, in place of the refresh token in r, and returns the configured
// token. The token is found by the name of its field, or else of its secret, which is then replaced in filler.
func (l *login) useRefreshToken(r *request, filler *placeholder.Filler[loginEnv], current string) (string, error) {
	if found, body := replaceRefreshToken(string(r.body), current); found != "" {
		r.body = []byte(body)
		return found, nil
	}
	if found, to := replaceRefreshToken(r.url, current); found != "" {
		r.url = to
		return found, nil
	}
	for _, name := range slices.Sorted(maps.Keys(l.Secrets)) {
		if found, _ := l.Secrets[name].Written(); refreshName.MatchString(name) {
			filler.Secrets = maps.Clone(l.Secrets)
			filler.Secrets[name] = makeSecret(cmp.Or(current, found))
			err := l.fillRequest(r, *filler)
			if current != "" && current != found {
				r.body = escapeFormValue(r.body, current)
			}
			return found, err
		}
	}
	return "", nil
}

// escapeFormValue escapes the fields of a form that have exactly the given value. A secret that looks escaped is filled
// in unchanged, which is wrong for one that the server has issued.
func escapeFormValue(form []byte, value string) []byte {
	fields := strings.Split(string(form), "&")
	for i, field := range fields {
		if name, written, _ := strings.Cut(field, "="); written == value {
			fields[i] = name + "=" + url.QueryEscape(value)
		}
	}
	return []byte(strings.Join(fields, "&"))
}

// fillRequest sets the URL and the body of r.
func (l *login) fillRequest(r *request, filler placeholder.Filler[loginEnv]) error {
	to, err := filler.FillURL(l.URL)
	if err != nil {
		return err
	}
	body, err := filler.FillBody(l.Body, cmp.Or(r.header.Get("Content-Type"), placeholder.FormType))
	if err != nil {
		return fmt.Errorf("auth.body: %w", err)
	}
	r.url, r.body = to, []byte(body)
	return nil
}

// prepareLogin returns the callback and the configured refresh token with which the token cache logs in.
func (l *login) prepareLogin(c *Client) (tokens.Login, error) {
	_, configured, err := l.buildRequest(c, "")
	return tokens.Login{
		RefreshToken: configured,
		Request: func(ctx context.Context, current string) (tokens.Grant, error) {
			return l.requestToken(ctx, c, current)
		},
	}, err
}

// requestToken logs in. The grant has the response's refresh token even if auth.token finds nothing.
func (l *login) requestToken(ctx context.Context, c *Client, refreshToken string) (grant tokens.Grant, err error) {
	r, configured, err := l.buildRequest(c, refreshToken)
	if err != nil {
		return grant, err
	}
	r.isRefresh = refreshToken != ""
	if r.isRefresh {
		c.tokens.Secrets.Add([2]string{c.target.Auth.settingsHash, "refresh"}, refreshToken)
	}
	r.hasClient = r.isRefresh && (c.target.TLS.CertFile != "" || r.namesClient())
	r.needsBody = r.isRefresh || l.Token.Uses("data")
	resp, err := l.sendRequest(ctx, c, r)
	if failed, ok := errors.AsType[*Error](err); ok {
		failed.URL = httpx.RedactURL(l.URL.Outline) // do knows only the target's secrets
	}
	if err != nil {
		return grant, fmt.Errorf("log in: %w", err)
	}
	accepted := resp.Status/100 == 2 || resp.Status == http.StatusFound || resp.Status == http.StatusSeeOther
	if accepted {
		if grant = l.readGrant(resp); isUsableToken(grant.AccessToken) {
			grant.HasRefreshToken = hasRefreshToken(grant.AccessToken, configured, refreshToken, grant.RefreshToken)
			return grant, nil
		}
	}
	secrets := []string{refreshToken, grant.RefreshToken}
	for _, secret := range l.Secrets {
		value, _ := secret.Written()
		secrets = append(secrets, value)
	}
	grant.Status = resp.Status
	grant.RetryAfter, err = c.explainFailure("auth.url", r, resp, secrets)
	if accepted && !tokens.IsRejection(err) {
		err = fmt.Errorf("%w, but auth.token finds no string in the response; either the login failed or auth.token is wrong", err)
	}
	return grant, err
}

// maxLoginRedirects limits the redirects that one login follows.
const maxLoginRedirects = 5

// sendRequest sends the login request, and follows redirects within its origin until auth.token finds a token. It
// returns the last response, with the cookies of all. A refresh follows none, because its token may be sent only once.
func (l *login) sendRequest(ctx context.Context, c *Client, first *request) (*BufferedResponse, error) {
	cookies := cookieChain{hidden: c.tokens.Secrets}
	var setCookies []string
	for r, hops := first, 0; ; hops++ {
		resp, err := c.do(ctx, r)
		if err != nil {
			return nil, err
		}
		from, _ := url.Parse(r.url) // the request has parsed it
		own := resp.Header.Clone()
		if setCookies = append(setCookies, own["Set-Cookie"]...); setCookies != nil {
			resp.Header["Set-Cookie"] = setCookies
		}
		to := findLocation(from, resp.Status, resp.Header)
		if to == nil || !SameOrigin(from, to) || r.isRefresh || hops == maxLoginRedirects {
			return resp, nil
		}
		next := &request{method: r.method, url: to.String(), header: first.header.Clone(), body: r.body, needsBody: r.needsBody}
		if resp.Status != http.StatusTemporaryRedirect && resp.Status != http.StatusPermanentRedirect {
			// A failed login leads back to its form, which may set the cookie of an anonymous session.
			losesBody := resp.Status == http.StatusMovedPermanently && l.Method != http.MethodGet
			if losesBody || to.Path == from.Path || isUsableToken(l.readGrant(resp).AccessToken) {
				return resp, nil
			}
			next.method, next.body = http.MethodGet, nil
			next.header.Del("Content-Type")
		}
		cookies.storeCookies(from, own)
		cookies.addCookies(to, next.header)
		r = next
	}
}

// readGrant extracts the access token, the refresh token and their lifetimes from a login response.
func (l *login) readGrant(resp *BufferedResponse) tokens.Grant {
	fields, limit := parseFields(resp.Body), maxLifetime
	if l.hasLifetime {
		limit = time.Duration(l.Life)
	}
	grant := tokens.Grant{
		Lifetime:        readLifetime(fields, expiresName, time.Duration(l.Life), limit),
		AccessLifetime:  readLifetime(fields, expiresName, 0, maxStatedLifetime),
		RefreshLifetime: readLifetime(fields, refreshExpiresName, 0, limit),
	}
	if l.hasLifetime {
		grant.AccessLifetime = grant.Lifetime
	}
	for _, value := range findMembers(fields, refreshName) {
		text, _ := value.(string)
		grant.RefreshToken = cmp.Or(grant.RefreshToken, text)
	}
	if found, err := l.Token.Eval(loginResponseEnv{expr.ParseData(resp.Body), httpx.FlattenHeader(resp.Header), joinCookies(resp.Header)}); err == nil {
		grant.AccessToken, _ = found.(string)
		var compact bytes.Buffer
		if strings.Contains(grant.AccessToken, "\n") && json.Compact(&compact, []byte(grant.AccessToken)) == nil { // toJSON indents
			grant.AccessToken = compact.String()
		}
	}
	return grant
}
