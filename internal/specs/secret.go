package specs

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/specs/secrets"
)

const maxSecretBytes = 64 << 10

// Secret is a spec value that may be confidential. It is a literal string or a reference, {"from_env": "NAME"} or
// {"from_file": "/path"}. The node resolves a reference on every use, so a rotated file takes effect at the next use.
// Formatting, logging and marshaling a Secret never reveal its value.
type Secret struct {
	literal, env, file string
}

// Literal returns a Secret with the literal value s.
func Literal(s string) Secret { return Secret{literal: s} }

// Written returns the literal value and true, or false if s is a reference. A literal can be validated when the spec is
// decoded.
func (s Secret) Written() (string, bool) { return s.literal, s.env == "" && s.file == "" }

// UnmarshalJSON decodes a string, {"from_env": …} or {"from_file": …}.
func (s *Secret) UnmarshalJSON(b []byte) error {
	*s = Secret{}
	if err := json.Unmarshal(b, &s.literal); err == nil {
		if strings.Contains(s.literal, "${secret:") {
			return errorAt(0, "", `has a ${secret:…} placeholder, which is not expanded in this field; write {"from_env": "NAME"} or {"from_file": "/path"} instead`)
		}
		if HasPlaceholder(s.literal) {
			return toleratedAt(0, "", unfilledPlaceholder)
		}
		return nil
	}
	if b[0] != '{' {
		return errorAt(0, "", `is neither a string nor {"from_env": …} or {"from_file": …}`)
	}
	var from struct {
		Env  string `json:"from_env"`
		File string `json:"from_file"`
	}
	if err := Decode(b, &from); err != nil {
		return err
	}
	switch {
	case (from.Env == "") == (from.File == ""):
		return errorAt(0, "", "must have either from_env or from_file")
	case isReservedEnv(from.Env):
		return errorAt(0, "from_env", "names one of drm's own variables; use one that does not begin with DRM_ or ETCDCTL_")
	}
	if err := CheckFileName(from.File); err != nil {
		return errorAt(0, "from_file", err.Error())
	}
	s.env, s.file = from.Env, from.File
	return nil
}

// isReservedEnv reports whether an environment variable configures drm. A spec must not read these: its author could
// obtain the store's credentials by sending them in a header to their own server.
func isReservedEnv(env string) bool {
	return strings.HasPrefix(env, "DRM_") || strings.HasPrefix(env, "ETCDCTL_")
}

// Read resolves the secret and returns its value. Trailing line breaks are removed from a file. Errors name the
// variable or file, and never include a value.
func (s Secret) Read() (string, error) {
	switch {
	case s.env != "":
		if err := policy.checkVariable(s.env); err != nil {
			return "", fmt.Errorf("read secret: %w", err)
		}
		v, ok := os.LookupEnv(s.env)
		if !ok {
			return "", fmt.Errorf("read secret: variable %s is not set on this node; set it in the environment of the process, not in an --env-file", mask.Text(s.env))
		}
		if v == "" {
			return "", fmt.Errorf("read secret: variable %s is empty on this node", mask.Text(s.env))
		}
		secrets.RecordRead(mask.Reference{Name: s.env}, v)
		return v, nil
	case s.file != "":
		return readSecretFile(s.file)
	}
	return s.literal, nil
}

// readSecretFile returns the non-empty contents of a secret file, with text converted to UTF-8.
func readSecretFile(path string) (string, error) {
	b, err := ReadFile(path, maxSecretBytes)
	if err != nil {
		return "", fmt.Errorf("read secret: %w", err)
	}
	clean, err := text.UTF8(b)
	switch {
	case err == nil:
		b = clean
	case utf8.Valid(b) || text.IsUTF16(b): // other non-text data may be a binary key
		return "", fmt.Errorf("read secret: %s %w", mask.File(path), err)
	}
	value := strings.TrimRight(string(b), "\r\n")
	if value == "" {
		return "", fmt.Errorf("read secret: %s is empty", mask.File(path))
	}
	secrets.RecordRead(mask.Reference{Name: path, IsFile: true}, value)
	return value, nil
}

// String returns the target of a reference, or "[hidden]" for a non-empty literal.
func (s Secret) String() string {
	switch {
	case s.env != "":
		return "[from variable " + mask.Text(s.env) + "]"
	case s.file != "":
		return "[from file " + mask.File(s.file) + "]"
	case s.literal == "":
		return ""
	}
	return "[hidden]"
}

// GoString returns the same as String, so that %#v does not reveal the value.
func (s Secret) GoString() string { return s.String() }

// LogValue implements slog.LogValuer with the result of String.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// MarshalJSON encodes the result of String.
func (s Secret) MarshalJSON() ([]byte, error) { return json.Marshal(s.String()) }
