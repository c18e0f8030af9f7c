package post

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/resources"
)

var (
	refreshName        = regexp.MustCompile(`(?i)^` + refreshPattern + `$`)
	expiresName        = regexp.MustCompile(`(?i)^expires_?in$`)
	refreshExpiresName = regexp.MustCompile(`(?i)^(x_)?` + refreshPattern + `_?expires_?in$`)
	secretName         = regexp.MustCompile(`(?i)pass|pwd|secret|token|key|assertion`)
)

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

// readLifetime returns the seconds in a response's member with a matching name, at most limit; or fallback if there is
// no usable one.
func readLifetime(fields map[string]any, name *regexp.Regexp, fallback, limit time.Duration) time.Duration {
	for _, value := range findMembers(fields, name) {
		if seconds, err := strconv.ParseFloat(fmt.Sprint(value), 64); err == nil && seconds > 0 {
			return time.Duration(min(seconds, limit.Seconds()) * float64(time.Second))
		}
	}
	return fallback
}

// explainFailure returns the error for a response without a token, in the server's words, and its Retry-After. The
// error satisfies tokens.IsRejection unless the failure may be temporary. Some servers refuse with the status 200.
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
	if a.Status == http.StatusTooManyRequests || a.Status >= http.StatusInternalServerError || retryAfter > 0 || temporaryWords(words) {
		return retryAfter, err
	}
	return 0, classifyRefusal(err, r, a, words)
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
