package resources

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/mask"
	"github.com/drm-cluster/drm/internal/text"
)

const maxSecretBytes = 64 << 10

// Secret is a value of a spec that may be secret: a string, or a reference {"from_env": "NAME"} or
// {"from_file": "/path"} to where the node finds it. References are followed anew at each use, so that a
// rotated file counts from the next use on. No form of printing shows the value.
type Secret struct {
	literal, env, file string
}

// Literal returns a secret that is written out.
//
// Deprecated: Decode a JSON string into a Secret, as specs do.
func Literal(s string) Secret { return Secret{literal: s} }

// Written returns the value if it is in the spec itself, and whether it is: such a one can be checked when the spec is
// read.
func (s Secret) Written() (string, bool) { return s.literal, s.env == "" && s.file == "" }

// UnmarshalJSON reads one of the three forms.
func (s *Secret) UnmarshalJSON(b []byte) error {
	*s = Secret{}
	if err := json.Unmarshal(b, &s.literal); err == nil {
		if strings.Contains(s.literal, "${secret:") {
			return errorAt(0, "", `has a ${secret:…}, which nothing fills in here; write {"from_env": "NAME"} or {"from_file": "/path"} instead`)
		}
		if hasPlaceholder(s.literal) {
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
		return errorAt(0, "from_env", "names a variable of drm itself; use one that does not begin with DRM_ or ETCDCTL_")
	}
	if err := checkFileName(from.File); err != nil {
		return errorAt(0, "from_file", err.Error())
	}
	s.env, s.file = from.Env, from.File
	return nil
}

// isReservedEnv tells whether a variable configures drm: who may write specs must not learn, through a header
// sent to a server of their own, what opens the store.
func isReservedEnv(env string) bool {
	return strings.HasPrefix(env, "DRM_") || strings.HasPrefix(env, "ETCDCTL_")
}

// Read returns the value. It may read a file; a line end at its end is left out. Errors name the variable or
// the file, never a value.
func (s Secret) Read() (string, error) {
	switch {
	case s.env != "":
		v, ok := os.LookupEnv(s.env)
		if !ok {
			return "", fmt.Errorf("read secret: variable %s is not set on this node", mask.Text(s.env))
		}
		if v == "" {
			return "", fmt.Errorf("read secret: variable %s is empty on this node", mask.Text(s.env))
		}
		return v, nil
	case s.file != "":
		return readSecretFile(s.file)
	}
	return s.literal, nil
}

func readSecretFile(path string) (string, error) {
	b, err := readFile(path, maxSecretBytes)
	if err != nil {
		return "", fmt.Errorf("read secret: %w", err)
	}
	clean, err := text.UTF8(b)
	switch {
	case err == nil:
		b = clean
	case utf8.Valid(b) || text.IsUTF16(b): // other bytes may well be a key
		return "", fmt.Errorf("read secret: %s %w", mask.File(path), err)
	}
	value := strings.TrimRight(string(b), "\r\n")
	if value == "" {
		return "", fmt.Errorf("read secret: %s is empty", mask.File(path))
	}
	return value, nil
}

// String hides a literal and shows where a reference points.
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

// GoString does as String, for %#v.
func (s Secret) GoString() string { return s.String() }

// LogValue does as String, for slog.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// MarshalJSON does as String.
func (s Secret) MarshalJSON() ([]byte, error) { return json.Marshal(s.String()) }

// Secrets are what ${secret:name} stands for, in the urls of a spec and in what it sends. Some services take a key only
// in the url.
type Secrets map[string]Secret

// Check says which secrets are empty.
func (s Secrets) Check() error {
	var wrong []error
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if value, written := s[name].Written(); written && value == "" {
			wrong = append(wrong, Overlooked("secrets."+name, `is empty; give it {"from_env": "NAME"} or {"from_file": "/path"}`))
		}
	}
	return errors.Join(wrong...)
}

// CheckURL returns a URL with harmless text in place of its secrets, so that it can be checked. It is an error if the
// spec has no such secret, or if a secret would decide where to connect to.
func (s Secrets) CheckURL(field, raw string) (string, error) {
	plain, err := fillURL(raw, func(before, name string) (string, error) {
		if _, path, _ := strings.Cut(before, "://"); !strings.ContainsAny(path, "/?") {
			return "", Wrong(field, "has a ${secret:…} before its path: a secret can't say where to connect to")
		}
		if _, known := s[name]; !known {
			return "", missingSecret(field, "${secret:"+name+"}")
		}
		return "secret", nil
	})
	if err == nil && hasPlaceholder(plain) {
		return "", Wrong(field, "has a ${…} that nothing fills in: a url takes ${secret:name}, with the name among secrets")
	}
	return plain, err
}

// FillURL puts secrets into a URL that has passed CheckURL. They are read anew each time. Errors hold none.
func (s Secrets) FillURL(raw string) (string, error) {
	return fillURL(raw, func(before, name string) (string, error) {
		value, err := s[name].Read()
		if err != nil {
			return "", fmt.Errorf("fill in ${secret:%s}: %w", name, err)
		}
		if strings.Contains(before, "?") {
			return url.QueryEscape(value), nil
		}
		return url.PathEscape(value), nil
	})
}

// RedactURL returns a URL as it may be shown, without the secrets that are in its path.
func (s Secrets) RedactURL(raw string) string {
	shown := RedactURL(raw)
	for name, secret := range s {
		if value, err := secret.Read(); err == nil && value != "" {
			shown = strings.NewReplacer(value, "${secret:"+name+"}", url.PathEscape(value), "${secret:"+name+"}").Replace(shown)
		}
	}
	return shown
}

func fillURL(raw string, value func(before, name string) (string, error)) (string, error) {
	var b strings.Builder
	for rest := raw; ; {
		before, from, found := strings.Cut(rest, "${secret:")
		name, after, closed := strings.Cut(from, "}")
		if !found || !closed {
			if b.Len() == 0 {
				return raw, nil
			}
			b.WriteString(rest)
			return b.String(), nil
		}
		b.WriteString(before)
		text, err := value(b.String(), name)
		if err != nil {
			return "", err
		}
		b.WriteString(text)
		rest = after
	}
}
