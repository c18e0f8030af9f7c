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

	"github.com/drm-cluster/drm/internal/mask"
)

// secretWords are found in the names of fields, headers and query parameters whose values are secret.
var secretWords = []string{
	"auth", "cookie", "token", "secret", "passw", "passphrase", "apikey", "accesskey", "privatekey", "credential",
	"signature", "bearer",
}

// redact returns a spec with the secrets in it masked, and where. Whoever can read the store can read the spec as it
// is; whoever can reach this port need not be the same people. Secrets should stand in a spec by reference only, but
// nothing forces them to, so literal values of fields with telling names are masked, and credentials and query values
// in URLs. A secret under a harmless name can't be recognised: docs/api.md says so.
func redact(spec []byte) (json.RawMessage, []string, error) {
	value, err := decodeJSON(spec)
	if err != nil {
		return nil, nil, fmt.Errorf("the spec is not JSON: %w", err)
	}
	var r redactor
	text, err := encodeJSON(r.redactValue(value, "", false))
	if err != nil {
		return nil, nil, fmt.Errorf("show spec: %w", err)
	}
	return text, r.paths, nil
}

// Redact returns a spec with the secrets in it masked, as nodes show it.
func Redact(spec []byte) (json.RawMessage, error) {
	masked, _, err := redact(spec)
	return masked, err
}

// decodeJSON keeps numbers as they are written.
func decodeJSON(text []byte) (value any, err error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		return nil, err
	}
	if decoder.More() {
		return nil, errors.New("there is more after its end")
	}
	return value, nil
}

func encodeJSON(value any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSpace(text.Bytes()), err
}

type redactor struct{ paths []string }

// redactValue returns v with secrets masked; all of it is one when secret is true.
func (r *redactor) redactValue(v any, path string, secret bool) any {
	switch v := v.(type) {
	case map[string]any:
		if isSecretReference(v) {
			return r.redactReference(v, path)
		}
		// Sorted as they will be written, so that places are in the order of the text.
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

func (r *redactor) mask(path string) string {
	r.paths = append(r.paths, path)
	return mask.Sign
}

// redactString masks what is secret in a string: in a URL, and in JSON within JSON, as in messages to be sent.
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
		masked, err := encodeJSON(r.redactValue(inner, path, false))
		if err != nil || len(r.paths) == before {
			return s
		}
		return string(masked)
	}
	return r.redactText(s, path)
}

// redactReference masks what looks like a token where the name of a variable or a file should stand.
func (r *redactor) redactReference(v map[string]any, path string) any {
	for name, value := range v {
		if text, isText := value.(string); isText && mask.File(text) != text {
			v[name] = r.mask(path + "." + name)
		}
	}
	return v
}

// redactText masks what looks like a token in any other text.
func (r *redactor) redactText(s, path string) string {
	masked := mask.Text(s)
	if masked != s {
		r.paths = append(r.paths, path)
	}
	return masked
}

// isSecretReference tells whether an object says where a secret is instead of what it is: {"from_env": "TOKEN"}.
func isSecretReference(v map[string]any) bool {
	for name := range v {
		return len(v) == 1 && strings.HasPrefix(name, "from_")
	}
	return false
}

// isSecretName tells whether a name says that its value is secret, however it is spelt: X-Api-Key, api_key, apiKey.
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
