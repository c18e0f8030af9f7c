package httpclient

import (
	"bytes"
	"errors"
	"net/http"
	"regexp"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/resources/internal/tokens"
)

const isDead = `.{0,30}(invalid\b|expired|revoked|not.(found|valid|active)|already.used)`

// The words with which token endpoints explain a failure: the codes of RFC 6749, section 5.2, and their common variants.
var (
	temporaryWords = compileWords(`temporarily_unavailable|server_error|slow_down|rate.?limit|too.?many.?requests`)
	requestWords   = compileWords(`(unsupported|invalid)[_ ](grant.type|scope|target)|missing authentication token`)
	grantWords     = compileWords(`\binvalid_grant\b`)
	clientWords    = compileWords(`(invalid|bad|incorrect|unauthorized|unknown|missing|deleted|disabled)[_ ]client|client authentication|client.?(id|secret)\b.{0,20}(invalid|incorrect)`)
	accountWords   = compileWords(`(invalid|bad|incorrect|unauthorized)[_ ](grant|refresh|auth|code|credentials)|revoked|token_expired`)
	// tokenWords count only with a status that rejects a request, because a 404 may say "/token not found".
	tokenWords = compileWords(`token.{0,30}(invalid\b|expired|not.(found|valid|active)|already.used)|(invalid|expired|unknown)[_ ](\w+ )?token|` +
		`(interaction|login|consent)_required|(user|account).(is )?(disabled|not.found)`)
	// refreshWords and refreshStateWords replace accountWords and tokenWords where those could mean the client's credentials.
	refreshWords      = compileWords(`(invalid|bad|incorrect|unauthorized|expired|unknown|revoked)[_ ](grant|refresh)`)
	refreshStateWords = compileWords(`\bgrant\b` + isDead + `|(interaction|login|consent)_required|user.(is |has )?(disabled|not.found|revoked)`)
	// deadTokenWords say more than a code that blames the client.
	deadTokenWords = compileWords(`refresh.?token` + isDead)

	// clientName matches the names of the fields that identify a client.
	clientName = regexp.MustCompile(`(?i)client|app.?id|secret|key|assertion`)
)

// namesClient reports whether the body, the query or a header of r may identify a client. The name of a header with a
// secret can be anything, so only the ordinary headers don't count.
func (r *request) namesClient() bool {
	for name := range r.header {
		if name != "Content-Type" && name != "User-Agent" && !strings.HasPrefix(name, "Accept") {
			return true
		}
	}
	_, query, _ := strings.Cut(r.url, "?")
	return findMembers(parseFields(r.body), clientName) != nil || findMembers(parseFields([]byte(query)), clientName) != nil
}

func compileWords(pattern string) func(string) bool {
	compiled := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)` + pattern) })
	return func(text string) bool { return compiled().MatchString(text) }
}

// classifyRefusal wraps err, which describes the response resp to the token request r, in a *tokens.Rejection. It
// returns err unchanged if the response is not a rejection.
//
// A platform asks its user to link the account again after ErrRefused, so a refresh needs evidence against the account.
func classifyRefusal(err error, r *request, resp *BufferedResponse, words string) error {
	clientIsAccount := !r.isRefresh && parseFields(r.body)["grant_type"] != "password"
	isHTML := bytes.Contains(bytes.ToLower(resp.Body), []byte("<html")) // of a proxy or a firewall
	denied := resp.Status == http.StatusUnauthorized || resp.Status == http.StatusForbidden
	rejected := denied || resp.Status == http.StatusBadRequest || resp.Status == http.StatusUnprocessableEntity
	if isHTML {
		words = ""
	} else if rejected {
		words = string(resp.Body) // the words are only an excerpt
	}
	rejection := &tokens.Rejection{Verdict: tokens.ErrMisconfigured, Answer: err, Remedy: "check the URL and the fields of the token request in auth"}
	var refused bool
	switch {
	case grantWords(words):
		refused = true
	case requestWords(words):
	case r.isRefresh && rejected && deadTokenWords(words):
		refused = true
	case clientWords(words):
		refused, rejection.Remedy = clientIsAccount, "correct the client ID and secret in auth"
	case r.isRefresh && (refreshWords(words) || rejected && refreshStateWords(words)):
		refused = true
	case accountWords(words), rejected && tokenWords(words):
		refused, rejection.Verdict = !r.hasClient, tokens.ErrUnexplained
	case resp.Status < http.StatusBadRequest, resp.Status == http.StatusRequestTimeout:
		return err
	case !r.isRefresh:
		refused = denied || resp.Status == http.StatusBadRequest && !isHTML
	case rejected && !isHTML: // if the request names no client, the refresh token is its only credential
		refused, rejection.Verdict = denied && !r.hasClient, tokens.ErrUnexplained
	}
	switch {
	case refused:
		rejection.Verdict, rejection.Remedy = tokens.ErrRefused, "renew or correct them in auth"
	case errors.Is(rejection.Verdict, tokens.ErrUnexplained):
		rejection.Remedy = "check the client's credentials in auth; if they are right, link the account again, and declare this answer in control"
	}
	return rejection
}
