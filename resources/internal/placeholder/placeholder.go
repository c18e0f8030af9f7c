// Package placeholder applies one rule to the ${…} in all requests that a spec describes: those of polls, handshakes,
// logins, webhooks, HTTP sinks, and the HTTP calls around a websocket.
//
//   - Every placeholder sees the names of Common. A kind embeds Common in an environment that adds its own.
//   - One Filler fills all parts of one request, so that they agree on the time.
//   - A value is escaped for its place, and can't choose the host.
//   - Whatever is computed from a secret or a token is hidden in errors like the secret itself.
//
// A spec describes a request by embedding Request. Template parses and escapes, and Filler decides which of its methods
// applies where.
package placeholder

import (
	"errors"
	"regexp"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
)

// Common holds the names that all placeholders of requests see. The caller sets Time and Token, and a Filler the rest.
// No other environment has the secrets, so they can reach only the server, and never a message.
type Common struct {
	Time    time.Time         `expr:"time"`
	Secret  map[string]string `expr:"secret"`
	Request request           `expr:"request"` // only headers see more than its time
	// Token is the access token of the request's auth. While it is empty, a Filler puts a constant in its place, so that
	// a request can be built, compared and hashed before the login.
	Token string `expr:"token"`
}

func (c *Common) common() *Common { return c }

// findCommon returns the Common that the environment at values is or embeds.
func findCommon(values any) *Common { return values.(interface{ common() *Common }).common() }

// Check returns the spec errors of a template that is not a header.
func Check[E any](field string, t Template[E], defined Secrets) error {
	needsWhole := slices.ContainsFunc(t.Members("request"), func(name string) bool { return name != "time" })
	return errors.Join(t.Check(field, defined),
		specs.InvalidIf(needsWhole, field, "uses a part of request that only headers see, because they are filled in last; this field has request.time"))
}

// lacksToken is the problem of a field that uses token in a request without one.
const lacksToken = `uses token, but this request has no auth of the type "login" or "oauth2_client_credentials"; ` +
	`for a fixed token, put {"from_env": "NAME"} into secrets, and write ${secret:name}`

// CheckToken returns a spec error if t uses token although its request has none.
func CheckToken[E any](field string, t Template[E], hasToken bool) error {
	return specs.InvalidIf(!hasToken && t.Uses("token"), field, lacksToken)
}

// CheckTextToken is CheckToken for a result of ParseText. The error lets a running resource go on with a literal
// ${token}.
func CheckTextToken[E any](field string, t Template[E], hasToken bool) error {
	if !hasToken && t.Uses("token") {
		return specs.Tolerated(field, lacksToken)
	}
	return nil
}

// intended matches a placeholder, or the unclosed start of one, but not a password that happens to contain "${".
var intended = regexp.MustCompile(`(?s)\$\{(.*\}|(time|secret|cursor|request|jwt|hmac_\w+)\b)`)

// ParseText compiles the placeholders of a header, a body or a subprotocol, and returns nil if text has none. Stored
// specs may have a literal ${ there. So the error rejects only a new spec, and a running resource sends text as it is.
func ParseText[E any](field, text string) (t Template[E], err error) {
	if !intended.MatchString(text) {
		return nil, nil
	}
	if err := t.UnmarshalText([]byte(text)); err != nil {
		return nil, specs.Tolerated(field, describeUnfilled(err))
	}
	return t, nil
}

// describeUnfilled returns the problem of a field whose template has failed to compile with err.
func describeUnfilled(err error) string {
	return "has a ${…} placeholder that nothing fills in: " + err.Error()
}
