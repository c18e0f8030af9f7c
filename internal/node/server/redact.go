package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/scan"
)

// secretWords mark a field, header or query parameter as secret if its name contains one of them.
var secretWords = []string{
	"auth", "cookie", "token", "secret", "passw", "passphrase", "apikey", "accesskey", "privatekey", "credential",
	"signature", "bearer",
}

// redact returns spec with its secrets masked, and the paths of the masked fields. Clients of this port need not be
// trusted like readers of etcd, who see the spec unmasked. Specs should only reference secrets, but nothing enforces
// that. So redact masks literal values of fields with secret-like names, and credentials and query values in URLs. A
// secret under a harmless name can't be recognized, as docs/api.md warns.
func redact(spec []byte) (json.RawMessage, []string, error) {
	value, err := decodeJSON(spec)
	if err != nil {
		return nil, nil, fmt.Errorf("the spec is not JSON: %w", err)
	}
	var r redactor
	text, err := scan.Append(nil, r.redactValue(value, "", false))
	if err != nil {
		return nil, nil, fmt.Errorf("show spec: %w", err)
	}
	return text, r.paths, nil
}

// Redact returns spec with its secrets masked, as the HTTP API shows it.
func Redact(spec []byte) (json.RawMessage, error) {
	masked, _, err := redact(spec)
	return masked, err
}

// decodeJSON decodes one JSON value, preserving the text of numbers.
func decodeJSON(text []byte) (value any, err error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		return nil, err
	}
	if decoder.More() {
		return nil, errors.New("unexpected data after the value")
	}
	return value, nil
}

// redactor masks secrets in a decoded JSON value and records their paths.
type redactor struct{ paths []string }

// redactValue returns v with its secrets masked. If secret is set, it masks every string and number in v.
func (r *redactor) redactValue(v any, path string, secret bool) any {
	switch v := v.(type) {
	case map[string]any:
		if isSecretReference(v) {
			return r.redactReference(v, path)
		}
		// Sorted as in the output, so that the paths are in the order of the text.
		for _, name := range slices.Sorted(maps.Keys(v)) {
			inner := strings.TrimPrefix(path+"."+name, ".")
			v[name] = r.redactValue(v[name], inner, secret || isSecretName(name))
		}
	case []any:
		for i := range v {
			v[i] = r.redactValue(v[i], fmt.Sprintf("%s[%d]", path, i), secret)
		}
	case string:
		if secret && v != "" {
			return r.mask(path)
		}
		return r.redactString(v, path)
	case json.Number:
		if secret {
			return r.mask(path)
		}
	}
	return v
}

// mask records path as masked and returns the replacement text.
func (r *redactor) mask(path string) string {
	r.paths = append(r.paths, path)
	return mask.Placeholder
}

// redactString masks the secrets in a string, which may be a URL, embedded JSON such as a message to send, or plain
// text.
func (r *redactor) redactString(s, path string) string {
	if strings.Contains(s, "://") {
		if masked := mask.SpecURL(s, false); masked != s {
			r.paths = append(r.paths, path)
			return masked
		}
		return s
	}
	if strings.HasPrefix(s, "{") || strings.HasPrefix(s, "[") {
		inner, err := decodeJSON([]byte(s))
		if err != nil {
			return r.redactText(s, path)
		}
		before := len(r.paths)
		masked, err := scan.Append(nil, r.redactValue(inner, path, false))
		if err != nil || len(r.paths) == before {
			return s
		}
		return string(masked)
	}
	return r.redactText(s, path)
}

// redactReference masks a value that looks like a token in a secret reference, where the name of a variable or file
// belongs.
func (r *redactor) redactReference(v map[string]any, path string) any {
	for name, value := range v {
		if text, isText := value.(string); isText && mask.File(text) != text {
			v[name] = r.mask(path + "." + name)
		}
	}
	return v
}

// redactText masks the parts of plain text that look like tokens.
func (r *redactor) redactText(s, path string) string {
	masked := mask.Text(s)
	if masked != s {
		r.paths = append(r.paths, path)
	}
	return masked
}

// isSecretReference reports whether v refers to a secret instead of containing it, as {"from_env": "TOKEN"} does.
func isSecretReference(v map[string]any) bool {
	for name := range v {
		return len(v) == 1 && strings.HasPrefix(name, "from_")
	}
	return false
}

// isSecretName reports whether name contains one of secretWords, ignoring case and punctuation: X-Api-Key, api_key,
// apiKey.
func isSecretName(name string) bool {
	letters := strings.Map(func(c rune) rune {
		if unicode.IsLetter(c) {
			return unicode.ToLower(c)
		}
		return -1
	}, name)
	for _, word := range secretWords {
		if strings.Contains(letters, word) {
			return true
		}
	}
	return false
}
