package placeholder

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/specs/secrets"
)

// Filler fills in the templates of one request or message. E is Common, or embeds it. Errors never include values.
type Filler[E any] struct {
	Values  E
	Secrets Secrets
	Hidden  *secrets.Set // gets the text that is computed from secrets and tokens; may be nil
	// StrictHeaders makes nil in a header an error, as it is in a URL, and keeps a header that is empty.
	StrictHeaders bool
}

// FillText returns a message or a body that is text, JSON or XML.
func (f Filler[E]) FillText(t Template[E]) (string, error) {
	if isXML(t) {
		return f.fill(t, Template[E].FillXML)
	}
	return f.fill(t, Template[E].FillMessage)
}

// xmlStart matches the outline of a template that begins with a tag. <14> begins a line of syslog.
var xmlStart = regexp.MustCompile(`^\s*<[\pL_?!/*]`)

// isXML reports whether the text of t begins with a tag, which may stay open, as that of an XMPP stream does.
func isXML[E any](t Template[E]) bool {
	outline, _ := t.Outline()
	return xmlStart.MatchString(outline)
}

// FillParam returns the unescaped value of a query parameter. The caller omits an empty one.
func (f Filler[E]) FillParam(t Template[E]) (string, error) {
	return f.fill(t, Template[E].FillValue)
}

// FormType is the media type of a URL-encoded form.
const FormType = "application/x-www-form-urlencoded"

// FillBody returns a body of the given Content-Type. Some services want JSON or XML under the type of a form.
func (f Filler[E]) FillBody(t Template[E], contentType string) (string, error) {
	outline, _ := t.Outline()
	if strings.HasPrefix(strings.ToLower(contentType), FormType) && strings.IndexAny(strings.TrimSpace(outline), "{[<") != 0 {
		return f.fill(t, Template[E].FillForm)
	}
	return f.FillText(t)
}

// renderFunc is a method of Template that escapes values for one place.
type renderFunc[E any] func(Template[E], E, map[string]specs.Secret) (string, error)

// fill completes the Common of the values, calls render, and hides what t computes from secrets and tokens.
func (f Filler[E]) fill(t Template[E], render renderFunc[E]) (text string, err error) {
	if !UsesCredentials(t) && !t.Uses("request") {
		return render(t, f.Values, f.Secrets)
	}
	values := f.Values
	common := findCommon(&values)
	common.Request.Time = common.Time
	common.Secret, err = f.ReadSecrets(t)
	if err != nil {
		return "", err
	}
	key := &t[0]
	if common.Token == "" && t.Uses("token") {
		common.Token = missingToken
		t = replaceTokenParsers(t, values)
	}
	text, err = render(t, values, f.Secrets)
	if err == nil && (common.Secret != nil || common.Token != missingToken && t.Uses("token")) {
		f.Hidden.Add(key, listComputed(t, values, text)...)
	}
	return text, err
}

// UsesCredentials reports whether an expression of t uses a secret or the token.
func UsesCredentials[E any](t Template[E]) bool { return t.Uses("secret") || t.Uses("token") }

// ReadSecrets returns the secrets that the expressions of t use, or nil if there are none.
func (f Filler[E]) ReadSecrets(t Template[E]) (read map[string]string, err error) {
	names := t.Members("secret")
	if len(names) > 0 {
		read = map[string]string{}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if read[name], err = f.Secrets[name].Read(); err != nil {
			return nil, fmt.Errorf("fill in secret.%s: %w", name, err)
		}
	}
	return read, nil
}

// missingToken stands for an empty Common.Token. Stored hashes of requests depend on it.
const missingToken = "${token}"

// replaceTokenParsers returns t with a zero, which is valid in any place, for each expression that fails on
// missingToken, such as fromJSON(token).user.
func replaceTokenParsers[E any](t Template[E], values E) (replaced Template[E]) {
	for part := range slices.Chunk(t, 1) {
		if part.Uses("token") {
			if text, _ := part.FillValue(values, nil); text == "" {
				_ = part.UnmarshalText([]byte("0")) // plain text always parses
			}
		}
		replaced = append(replaced, part...)
	}
	return replaced
}

// listComputed returns the values in text, the result of t, that were computed from credentials. Some signatures differ
// in each evaluation, so it also lists whatever looks like a secret in text.
func listComputed[E any](t Template[E], values E, text string) []string {
	if len(t) == 1 && !strings.HasPrefix(text, "{") {
		return []string{text}
	}
	computed, _ := mask.ListSecrets(text)
	for part := range slices.Chunk(t, 1) {
		if !UsesCredentials(part) {
			continue
		}
		if value, err := part.FillValue(values, nil); err == nil && !strings.HasPrefix(value, "{") {
			computed = append(computed, strings.Trim(value, `"`))
		}
	}
	return computed
}
