package post

import (
	"cmp"
	"context"
	"crypto/sha256"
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
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
)

const (
	// maxLifetime limits expires_in, which some servers give in milliseconds or as a date.
	maxLifetime = 24 * time.Hour
	// forbiddenInterval is the least time between two tokens that are dropped because of a 403.
	forbiddenInterval = 5 * time.Minute
)

var (
	refreshName = regexp.MustCompile(`(?i)^` + refreshPattern + `$`)
	expiresName = regexp.MustCompile(`(?i)^expires_?in$`)
	secretName  = regexp.MustCompile(`(?i)pass|pwd|secret|token|key|assertion`)
	refusalCode = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)(invalid|bad|incorrect|unauthorized)[_ ](grant|client|refresh|auth|code|credentials)|revoked|token_expired`)
	})
	temporaryCode = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)temporarily_unavailable|server_error|slow_down|rate.?limit|too.?many.?requests`)
	})
)

// UseTokens makes the Poster share the tokens of a resource's run, and returns the Poster. Call it before the first
// request. Otherwise the Poster keeps its own tokens, in memory.
func (p *Poster) UseTokens(cache *tokens.Cache) *Poster {
	if p.target.Auth.needsToken() {
		p.tokens = cache
	}
	return p
}

// Answered records the status of a request that was made with header. After a 401 its token is not used again, by this
// or a later holder. A 403 may mean a revoked token or a missing permission, so it drops a token only now and then.
func (p *Poster) Answered(ctx context.Context, header http.Header, status int) {
	a := &p.target.Auth
	forbidden := status == http.StatusForbidden && time.Since(time.Unix(p.forbiddenAt.Load(), 0)) >= forbiddenInterval
	if !a.needsToken() || status != http.StatusUnauthorized && !forbidden {
		return
	}
	if p.tokens.Invalidate(ctx, strings.TrimPrefix(header.Get(a.Header()), a.tokenPrefix())) && forbidden {
		p.forbiddenAt.Store(time.Now().Unix())
	}
}

// obtainToken returns a valid token for the current values of the secrets.
func (p *Poster) obtainToken(ctx context.Context) (string, error) {
	a := &p.target.Auth
	digest := sha256.New()
	_, _ = fmt.Fprintf(digest, "%s%q", a.settingsHash, p.target.TLS.CertFile)
	// pin reads each secret once, so that the digest and the request agree even if a file is being replaced.
	pin := func(secrets map[string]resources.Secret) map[string]resources.Secret {
		secrets = maps.Clone(secrets)
		for _, name := range slices.Sorted(maps.Keys(secrets)) {
			if value, err := secrets[name].Read(); err == nil { // the request reports the error if it needs the secret
				secrets[name] = makeSecret(value)
				_, _ = fmt.Fprintf(digest, "%q%q", name, value)
			}
		}
		return secrets
	}
	var prepare func(*Poster) (tokens.Login, error)
	if a.login != nil {
		l := *a.login
		l.Secrets, l.Headers = pin(l.Secrets), pin(l.Headers)
		prepare = l.prepareLogin
	} else {
		o := *a.oauth2
		o.ClientSecret = pin(resources.Secrets{"": o.ClientSecret})[""]
		prepare = o.prepareLogin
	}
	secret := string(digest.Sum(nil))
	if token := p.tokens.Lookup(secret); token != "" {
		return token, nil
	}
	l, err := prepare(p)
	if err != nil {
		return "", err
	}
	// A client certificate may be the only secret, and the token may be bound to it (RFC 8705).
	l.Secret, l.Local = secret, p.target.TLS.CertFile != ""
	return p.tokens.Obtain(ctx, l)
}

func makeSecret(value string) resources.Secret {
	return resources.Literal(value) //nolint:staticcheck // decoding would refuse a value that contains "${"
}

// hashSettings returns a digest of the fields of an auth block that decide which token it gets, other than secrets.
func hashSettings(auth []byte) string {
	fields := parseFields(auth)
	for _, name := range []string{"header", "prefix", "headers", "secrets", "client_secret"} {
		delete(fields, name)
	}
	sorted, _ := json.Marshal(fields) // they were decoded from JSON
	return fmt.Sprintf("%x", sha256.Sum256(sorted))
}

// parseFields returns the members of a JSON object or the fields of a form.
func parseFields(body []byte) map[string]any {
	if object, ok := resources.ParseData(body).(map[string]any); ok {
		return object
	}
	fields := map[string]any{}
	if text := strings.TrimSpace(string(body)); !strings.ContainsAny(text, " <{\n") {
		form, _ := url.ParseQuery(text) // the well-formed fields suffice
		for name := range form {
			fields[name] = form.Get(name)
		}
	}
	return fields
}

// findMembers returns the strings and numbers with a matching name, outermost first. It skips error details.
func findMembers(fields map[string]any, name *regexp.Regexp) (found []any) {
	for queue := []map[string]any{fields}; len(queue) > 0; queue = queue[1:] {
		for _, key := range slices.Sorted(maps.Keys(queue[0])) {
			switch value := queue[0][key].(type) {
			case map[string]any:
				if !strings.HasPrefix(key, "error") {
					queue = append(queue, value)
				}
			case string, int, json.Number:
				if name.MatchString(key) {
					found = append(found, value)
				}
			}
		}
	}
	return found
}

func isUsableToken(token string) bool { return token != "" && resources.IsHeaderValue(token) }

// readLifetime returns the expires_in of a response, at most limit; or fallback if there is no usable one.
func readLifetime(fields map[string]any, fallback, limit time.Duration) time.Duration {
	for _, value := range findMembers(fields, expiresName) {
		if seconds, err := strconv.ParseFloat(fmt.Sprint(value), 64); err == nil && seconds > 0 {
			return time.Duration(min(seconds, limit.Seconds()) * float64(time.Second))
		}
	}
	return fallback
}

// explainFailure returns the error for a response without a token, in the server's words, and its Retry-After. The
// error matches tokens.ErrRefused unless the failure may be temporary. Some servers refuse with the status 200.
func explainFailure(field string, r *request, a *Answer, secrets []string) (retryAfter time.Duration, err error) {
	for _, value := range findMembers(parseFields(r.body), secretName) {
		secrets = append(secrets, fmt.Sprint(value))
	}
	for name, values := range r.header {
		if name != "Content-Type" && name != "Accept" {
			_, credentials, _ := strings.Cut(values[0], " ")
			secrets = append(secrets, values[0], credentials)
		}
	}
	slices.SortFunc(secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	quote := func(data any) string {
		redacted, _ := json.Marshal(redactSecrets(data, compileSecrets(secrets))) // it was decoded from JSON or text
		return resources.Said(redacted)
	}
	words := quote(parseFields(a.Body))
	if words == "" && a.Status >= http.StatusBadRequest { // with another status, plain text may be the token
		words = quote(resources.ParseData(a.Body))
	}
	err = fmt.Errorf("%s answered %d %s%s", field, a.Status, http.StatusText(a.Status), words)
	retryAfter = resources.RetryAfter(a.Header, time.Now(), time.Hour)
	switch {
	case a.Status == http.StatusTooManyRequests, a.Status >= http.StatusInternalServerError, retryAfter > 0, temporaryCode().MatchString(words):
	case a.Status == http.StatusBadRequest, a.Status == http.StatusUnauthorized, a.Status == http.StatusForbidden, refusalCode().MatchString(words):
		err = fmt.Errorf("%w: %w; renew or correct them in auth", tokens.ErrRefused, err)
	}
	return retryAfter, err
}

// compileSecrets returns a pattern that matches the secrets, plain or URL-encoded. A secret of up to three bytes
// matches only as a whole word, or it would garble every message.
func compileSecrets(secrets []string) *regexp.Regexp {
	patterns := []string{regexp.QuoteMeta(mask.Placeholder)}
	for _, secret := range secrets {
		pattern := regexp.QuoteMeta(string([]rune(secret))) + "|" + regexp.QuoteMeta(url.QueryEscape(secret))
		if len(secret) > 3 {
			patterns = append(patterns, pattern)
		} else if secret != "" {
			patterns = append(patterns, `\b(?:`+pattern+`)\b`)
		}
	}
	compiled, err := regexp.Compile(strings.Join(patterns, "|"))
	if err != nil {
		return regexp.MustCompile(`.+`) // the secrets are too large for a pattern
	}
	return compiled
}

// redactSecrets masks the secrets, and anything that looks like a token, in the strings of data.
func redactSecrets(data any, secrets *regexp.Regexp) any {
	switch data := data.(type) {
	case string:
		return mask.Text(secrets.ReplaceAllLiteralString(data, mask.Placeholder))
	case map[string]any:
		for name, value := range data {
			data[name] = redactSecrets(value, secrets)
		}
	}
	return data
}

// The ways to send the client secret to the token endpoint (RFC 6749, section 2.3.1).
const (
	styleBasic = "basic" // in the Authorization header
	styleBody  = "body"  // in the form
)

// oauth2 holds the settings of the auth type oauth2_client_credentials (RFC 6749, section 4.4).
type oauth2 struct {
	Type         string           `json:"type"`
	TokenURL     string           `json:"token_url"`
	ClientID     string           `json:"client_id"`
	ClientSecret resources.Secret `json:"client_secret"`
	Scopes       []string         `json:"scopes"`
	Audience     string           `json:"audience"` // not in the RFC, but some providers require it
	Style        string           `json:"style" oneof:"basic body"`
}

func (o *oauth2) check(n *resources.Network) error {
	return errors.Join(
		resources.WrongIf(o.ClientID == "", "auth.client_id", "is missing"),
		resources.WrongIf(o.ClientSecret == resources.Secret{}, "auth.client_secret", "is missing"),
		n.CheckURL("auth.token_url", o.TokenURL),
	)
}

// defaultLifetime is the lifetime of a token whose response has no expires_in.
const defaultLifetime = 5 * time.Minute

// prepareLogin reads the client secret and returns the callback with which the token cache requests a token.
func (o *oauth2) prepareLogin(p *Poster) (tokens.Login, error) {
	secret, err := o.ClientSecret.Read()
	return tokens.Login{Request: func(ctx context.Context, _ string) (tokens.Grant, error) { return o.requestToken(ctx, p, secret) }}, err
}

// requestToken calls the token endpoint.
func (o *oauth2) requestToken(ctx context.Context, p *Poster, secret string) (grant tokens.Grant, err error) {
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
	answer, err := p.do(ctx, &r)
	if err != nil {
		return grant, fmt.Errorf("request a token: %w", err)
	}
	fields := parseFields(answer.Body)
	token, _ := fields["access_token"].(string)
	if answer.Status/100 != 2 || !isUsableToken(token) {
		grant.RetryAfter, err = explainFailure("auth.token_url", &r, answer, []string{secret})
		if answer.Status/100 == 2 && !errors.Is(err, tokens.ErrRefused) {
			err = fmt.Errorf("%w, without an access_token; is it the right URL?", err)
		}
		return grant, err
	}
	// Servers have many names for a bearer token. Only these types are known to need a signature with each request.
	if typ := strings.ToLower(fmt.Sprint(fields["token_type"])); slices.Contains([]string{"mac", "dpop", "pop"}, typ) {
		return grant, fmt.Errorf("auth.token_url gave a token of type %s; drm can only use bearer tokens", typ)
	}
	return tokens.Grant{AccessToken: token, Lifetime: readLifetime(fields, defaultLifetime, maxLifetime)}, nil
}

// login holds the settings of the auth type login: a custom request whose response contains a temporary credential,
// such as a token or a cookie.
type login struct {
	Type    string                                      `json:"type"`
	URL     string                                      `json:"url" holes:"filled"`
	Secrets resources.Secrets                           `json:"secrets"`
	Headers resources.Headers                           `json:"headers"`
	Body    resources.Template[loginEnv]                `json:"body"`  // JSON, or a form
	Token   resources.Expression[loginResponseEnv, any] `json:"token"` // extracts the credential from the response
	Header  string                                      `json:"header"`
	Prefix  string                                      `json:"prefix"` // text before the credential in the header
	Life    cluster.Duration                            `json:"lifetime" min:"1s" max:"8760h"`

	hasLifetime bool // the spec sets Life
}

// loginEnv is the environment of the placeholders in a login's body.
type loginEnv struct {
	Time time.Time `expr:"time"`
}

// loginResponseEnv is the environment of a login's token expression.
type loginResponseEnv struct {
	Data    any               `expr:"data"`    // the body as JSON; text if it is not JSON
	Headers map[string]string `expr:"headers"` // names in lower case
	Cookies string            `expr:"cookies"` // the cookies that the response sets, formatted as a Cookie header
}

func defaultLogin() *login {
	return &login{Header: "Authorization", Prefix: "Bearer ", Life: cluster.Duration(time.Hour)}
}

// check validates the login settings.
func (l *login) check(n *resources.Network) error {
	at := Endpoint{URL: l.URL, Secrets: l.Secrets}
	return errors.Join(
		at.CheckURL(n, "auth.url", l.URL),
		resources.Within("auth", l.Secrets.Check()),
		resources.Within("auth", l.Headers.Check()),
		l.Body.Check("auth.body", l.Secrets),
		resources.WrongIf(l.Token.Empty(), "auth.token", `is missing; set an expression that extracts it from the response, such as "data.access_token", or "cookies" with the header Cookie`),
		resources.WrongIf(!resources.IsToken(l.Header), "auth.header", "must be the name of a header"),
	)
}

// refreshPattern matches the names of a refresh token: in a request, in a response and among the secrets.
const refreshPattern = `refresh(?:[_-]?token)?`

// refreshField matches a refresh token in a form or a query (group 1), or in JSON (group 2).
var refreshField = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)(?:^|[?&])refresh[_-]?token=([^&\s"]+)|"` + refreshPattern + `"\s*:\s*("(?:[^"\\]|\\.)+")`)
})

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
// the request has it in place of that token. The token is found by the name of its field, or else of its secret.
func (l *login) buildRequest(current string) (r *request, configured string, err error) {
	if r, err = l.fillRequest(l.Secrets); err != nil {
		return nil, "", err
	}
	if found, body := replaceRefreshToken(string(r.body), current); found != "" {
		r.body = []byte(body)
		return r, found, nil
	}
	if found, to := replaceRefreshToken(r.url, current); found != "" {
		r.url = to
		return r, found, nil
	}
	for _, name := range slices.Sorted(maps.Keys(l.Secrets)) {
		if found, _ := l.Secrets[name].Written(); refreshName.MatchString(name) {
			secrets := maps.Clone(l.Secrets)
			secrets[name] = makeSecret(cmp.Or(current, found))
			r, err = l.fillRequest(secrets)
			return r, found, err
		}
	}
	return r, "", nil
}

// fillRequest builds the login request with the given secrets. Unless the spec sets a Content-Type, it is JSON if the
// body is valid JSON, and a form otherwise.
func (l *login) fillRequest(secrets resources.Secrets) (*request, error) {
	const formType = "application/x-www-form-urlencoded"
	to, err := secrets.FillURL(l.URL)
	if err != nil {
		return nil, err
	}
	header, err := l.Headers.Read()
	if err != nil {
		return nil, err
	}
	contentType, fill := strings.ToLower(header.Get("Content-Type")), l.Body.Fill
	outline, _ := l.Body.Outline()
	if strings.HasPrefix(cmp.Or(contentType, formType), formType) && strings.IndexAny(strings.TrimSpace(outline), "{[<") != 0 {
		fill = l.Body.FillForm
	}
	body, err := fill(loginEnv{Time: time.Now()}, secrets)
	if err != nil {
		return nil, fmt.Errorf("auth.body: %w", err)
	}
	if contentType == "" {
		header.Set("Content-Type", formType)
		if json.Valid([]byte(body)) {
			header.Set("Content-Type", "application/json")
		}
	}
	return &request{method: http.MethodPost, url: to, header: header, body: []byte(body)}, nil
}

// prepareLogin returns the callback and the configured refresh token with which the token cache logs in.
func (l *login) prepareLogin(p *Poster) (tokens.Login, error) {
	_, configured, err := l.buildRequest("")
	return tokens.Login{
		RefreshToken: configured,
		Request: func(ctx context.Context, current string) (tokens.Grant, error) {
			return l.requestToken(ctx, p, current)
		},
	}, err
}

// requestToken logs in. The grant has the response's refresh token even if auth.token finds nothing.
func (l *login) requestToken(ctx context.Context, p *Poster, refreshToken string) (grant tokens.Grant, err error) {
	r, _, err := l.buildRequest(refreshToken)
	if err != nil {
		return grant, err
	}
	r.needsBody = refreshToken != "" || l.Token.Uses("data")
	answer, err := p.do(ctx, r)
	if failed, ok := errors.AsType[*Error](err); ok {
		failed.URL = resources.RedactURL(l.URL) // do knows only the target's secrets
	}
	if err != nil {
		return grant, fmt.Errorf("log in: %w", err)
	}
	accepted := answer.Status/100 == 2 || answer.Status == http.StatusFound || answer.Status == http.StatusSeeOther
	if accepted {
		if grant = l.readGrant(answer); isUsableToken(grant.AccessToken) {
			return grant, nil
		}
	}
	secrets := []string{refreshToken, grant.RefreshToken}
	for _, secret := range l.Secrets {
		value, _ := secret.Written()
		secrets = append(secrets, value)
	}
	grant.RetryAfter, err = explainFailure("auth.url", r, answer, secrets)
	if accepted && !errors.Is(err, tokens.ErrRefused) {
		err = fmt.Errorf("%w, but auth.token finds no string in the response; either the login failed or auth.token is wrong", err)
	}
	return grant, err
}

// readGrant extracts the access token, the refresh token and the lifetime from a login response.
func (l *login) readGrant(a *Answer) tokens.Grant {
	fields, limit := parseFields(a.Body), maxLifetime
	if l.hasLifetime {
		limit = time.Duration(l.Life)
	}
	grant := tokens.Grant{Lifetime: readLifetime(fields, time.Duration(l.Life), limit)}
	for _, value := range findMembers(fields, refreshName) {
		text, _ := value.(string)
		grant.RefreshToken = cmp.Or(grant.RefreshToken, text)
	}
	if found, err := l.Token.Eval(loginResponseEnv{resources.ParseData(a.Body), flattenHeader(a.Header), joinCookies(a.Header)}); err == nil {
		grant.AccessToken, _ = found.(string)
	}
	return grant
}

// joinCookies returns the Cookie header for the cookies that a response sets. A login often deletes or replaces the
// cookie of the anonymous session, so the last of each name counts, and expired ones are left out.
func joinCookies(h http.Header) string {
	var pairs []string
	for _, c := range (&http.Response{Header: h}).Cookies() {
		if c.MaxAge > 0 || c.MaxAge == 0 && (c.Expires.IsZero() || c.Expires.After(time.Now())) {
			pairs = slices.DeleteFunc(pairs, func(pair string) bool { return strings.HasPrefix(pair, c.Name+"=") })
			pairs = append(pairs, (&http.Cookie{Name: c.Name, Value: c.Value, Quoted: c.Quoted}).String())
		}
	}
	return strings.Join(pairs, "; ")
}

// flattenHeader returns headers as expressions see them: names in lower case, values joined by commas.
func flattenHeader(h http.Header) map[string]string {
	flat := make(map[string]string, len(h))
	for name, values := range h {
		flat[strings.ToLower(name)] = strings.Join(values, ", ")
	}
	return flat
}
