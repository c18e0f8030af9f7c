package post

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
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

	"github.com/drm-cluster/drm/internal/mask"
	"github.com/drm-cluster/drm/internal/tokens"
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
	_, _ = fmt.Fprintf(digest, "%s%q", a.settings, p.target.TLS.CertFile)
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
	patterns := []string{regexp.QuoteMeta(mask.Sign)}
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
		return mask.Text(secrets.ReplaceAllLiteralString(data, mask.Sign))
	case map[string]any:
		for name, value := range data {
			data[name] = redactSecrets(value, secrets)
		}
	}
	return data
}
