// Package placeholder applies one rule to the ${…} in all requests that a spec describes: those of polls, handshakes,
// logins, and the HTTP calls around a websocket.
//
//   - Every placeholder sees the names of Common. A kind embeds Common in an environment that adds its own.
//   - One Filler fills all parts of one request, so that they agree on the time.
//   - A value is escaped for its place, and can't choose the host.
//   - Whatever is computed from a secret is hidden in errors like the secret itself.
//
// resources.Template parses and escapes. This package decides which of its methods applies where.
package placeholder

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/feed/secrets"
	"github.com/drm-cluster/drm/resources"
)

// Common holds the names that all placeholders of requests see. The caller sets Time, and a Filler the rest. No other
// environment has the secrets, so they can reach only the server, and never the sink.
type Common struct {
	Time    time.Time         `expr:"time"`
	Secret  map[string]string `expr:"secret"`
	Request request           `expr:"request"` // only for headers
}

func (c *Common) common() *Common { return c }

// findCommon returns the Common that the environment at values is or embeds.
func findCommon(values any) *Common { return values.(interface{ common() *Common }).common() }

// Check returns the spec errors of a template that is not a header.
func Check[E any](field string, t resources.Template[E], defined resources.Secrets) error {
	return errors.Join(t.Check(field, defined),
		resources.WrongIf(len(t.Members("request")) > 0, field, "uses request, which only headers see, because they are filled in last"))
}

// intended matches a placeholder, or the unclosed start of one, but not a password that happens to contain "${".
var intended = regexp.MustCompile(`(?s)\$\{(.*\}|(time|secret|cursor|request|jwt|hmac_\w+)\b)`)

// ParseText returns the template in a field that a release took literally, or nil if text has no placeholder. The error
// lets a running resource go on with the literal text.
func ParseText[E any](field, text string) (t resources.Template[E], err error) {
	if !intended.MatchString(text) {
		return nil, nil
	}
	if err := t.UnmarshalText([]byte(text)); err != nil {
		return nil, resources.Overlooked(field, describeUnfilled(err))
	}
	return t, nil
}

// describeUnfilled returns the problem of a field whose template has failed to compile with err.
func describeUnfilled(err error) string {
	return "has a ${…} placeholder that nothing fills in: " + err.Error()
}

// Filler fills in the templates of one request or message. E is Common, or embeds it. Errors never include values.
type Filler[E any] struct {
	Values  E
	Secrets resources.Secrets
	Hidden  *secrets.Set // gets the text that is computed from secrets; may be nil
}

// FillText returns a message or a body that is text or JSON.
func (f Filler[E]) FillText(t resources.Template[E]) (string, error) { return f.fill(t, t.Fill) }

// FillParam returns the unescaped value of a query parameter. The caller omits an empty one.
func (f Filler[E]) FillParam(t resources.Template[E]) (string, error) { return f.fill(t, t.FillValue) }

// FormType is the media type of a URL-encoded form.
const FormType = "application/x-www-form-urlencoded"

// FillBody returns a body of the given Content-Type. Some services want JSON or XML under the type of a form.
func (f Filler[E]) FillBody(t resources.Template[E], contentType string) (string, error) {
	outline, _ := t.Outline()
	if strings.HasPrefix(strings.ToLower(contentType), FormType) && strings.IndexAny(strings.TrimSpace(outline), "{[<") != 0 {
		return f.fill(t, t.FillForm)
	}
	return f.FillText(t)
}

// fill reads the secrets that the expressions of t use, and calls render.
func (f Filler[E]) fill(t resources.Template[E], render func(E, map[string]resources.Secret) (string, error)) (string, error) {
	names := t.Members("secret")
	if len(names) == 0 {
		return render(f.Values, f.Secrets)
	}
	values, read := f.Values, map[string]string{}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		value, err := f.Secrets[name].Read()
		if err != nil {
			return "", fmt.Errorf("fill in secret.%s: %w", name, err)
		}
		read[name] = value
	}
	findCommon(&values).Secret = read
	text, err := render(values, f.Secrets)
	if len(t) == 1 && !strings.HasPrefix(text, "{") {
		f.Hidden.Add(&t[0], text)
	} else {
		f.Hidden.AddFrom(&t[0], text)
	}
	return text, err
}
