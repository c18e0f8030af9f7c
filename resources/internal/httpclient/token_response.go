package httpclient

import (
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

	"golang.org/x/net/http/httpguts"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

var (
	refreshName        = regexp.MustCompile(`(?i)^` + refreshPattern + `$`)
	expiresName        = regexp.MustCompile(`(?i)^expires_?in$`)
	refreshExpiresName = regexp.MustCompile(`(?i)^(x_)?` + refreshPattern + `_?expires_?in$`)
)

// parseFields returns the members of a JSON object or the fields of a form.
func parseFields(body []byte) map[string]any {
	if object, ok := expr.ParseData(body).(map[string]any); ok {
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

func isUsableToken(token string) bool { return token != "" && httpguts.ValidHeaderFieldValue(token) }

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
//
// The words show neither the given secrets nor others of the request. They also show nothing that looks like a token,
// because the response may contain a new one.
func (c *Client) explainFailure(field string, r *request, resp *BufferedResponse, secrets []string) (retryAfter time.Duration, err error) {
	inBody, _ := mask.ListSecrets(string(r.body))
	secrets = append(secrets, inBody...)
	for name, values := range r.header {
		if name != "Content-Type" && name != "Accept" {
			secrets = append(secrets, values...)
		}
	}
	fields, _ := scan.EncodeJSON(parseFields(resp.Body)) // they were decoded from JSON or text
	words := httpx.FormatServerMessage(fields)
	if words == "" && resp.Status >= http.StatusBadRequest { // with another status, plain text may be the token
		words = httpx.FormatServerMessage(resp.Body)
	}
	words = mask.Text(mask.Values(words, secrets))
	err = fmt.Errorf("%s answered %d %s%s", field, resp.Status, http.StatusText(resp.Status), words)
	if c.rules.MatchLogin(resp.Status, resp.Header, resp.Body) {
		return 0, &tokens.Rejection{Verdict: tokens.ErrRefused, Answer: err, Remedy: relink.ErrDeclared.Error()}
	}
	retryAfter = httpx.RetryAfter(resp.Header, time.Now(), time.Hour)
	if resp.Status == http.StatusTooManyRequests || resp.Status >= http.StatusInternalServerError || retryAfter > 0 || temporaryWords(words) {
		return retryAfter, err
	}
	return 0, classifyRefusal(err, r, resp, words)
}
