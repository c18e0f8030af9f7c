package source

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// An entry's values are data: only the expression "spec" may write a placeholder or a reference. Looking at the entry
// can't prove that, because an expression may join and decode values. So the expression is evaluated once more, with
// its own placeholders and references disarmed. Any that the result still has come from the entry.

var (
	// active matches, in a spec, the start of a placeholder (also in a string that is JSON itself), a reference, and a
	// disarmed reference whose path leaves its directory.
	active = regexp.MustCompile(`(\$|\\u0024)(\{|\\+u007[bB])|"(from_env|(from|ca|cert|key)_file)":|_file_":"([^"\\]|\\.)*\.\./`)
	// activeInName matches the start of a placeholder in the fields that listNames returns.
	activeInName = regexp.MustCompile(`\{(id|kind|timestamp|body)\}|\{[^{}]*\bdata\??[.\[]`)
	// opening matches the start of a placeholder that the same text continues.
	opening = regexp.MustCompile(`(?s)\$\{(.)`)
	// constant matches what a value may be within a placeholder: text in quotes, a number, a boolean, or a secret's name.
	constant = regexp.MustCompile(`(?s)'([^'\\]|\\.)*'|"([^"\\]|\\.)*"|` + "`[^`]*`" + `|-?\d[\d.]*|true|false|(secret)(:[^}]*|\.\w+)`)

	wordDisarmer = strings.NewReplacer("$${", "_", "from_env", "from_env_", "../", "_/",
		"from_file", "from_file_", "ca_file", "ca_file_", "cert_file", "cert_file_", "key_file", "key_file_")
	nameDisarmer = strings.NewReplacer("data", "data_", "}", "_}")

	errActiveValue = errors.New("a value of the entry would become or change a placeholder, such as ${…}, or a reference, such as from_env; " +
		"correct the entry, or write each placeholder out in the expression")
)

// disarm returns a literal text of the expression, changed so that neither active nor activeInName matches it. ${
// becomes {_, so that a value that ends with $, and would escape the placeholder after it, is found too.
func disarm(text string) string {
	return opening.ReplaceAllString(activeInName.ReplaceAllStringFunc(wordDisarmer.Replace(text), nameDisarmer.Replace), "{_$1")
}

// compileGuard sets s.guard, unless the entries are whole specs.
func (s *spec) compileGuard() error {
	source := s.Template.String()
	if source == "" || expr.IsSelection(source) {
		return nil
	}
	disarmed, err := expr.CompileEdited[specEnv](source, disarm)
	var written []string
	for _, text := range expr.ListLiteralTexts(source) {
		written = appendShapes(written, text)
	}
	isForeign := func(shape string) bool { return !slices.Contains(written, shape) }
	s.guard = func(env specEnv, spec []byte) error {
		if !isActive(spec) {
			return nil
		}
		value, err := disarmed.Run(env)
		if err != nil {
			return fmt.Errorf("check for placeholders: %w", err)
		}
		rest, err := scan.EncodeJSON(value)
		if err != nil || isActive(rest) || slices.ContainsFunc(appendShapes(nil, string(spec)), isForeign) {
			return errActiveValue
		}
		return nil
	}
	return err
}

// isActive reports whether a spec has a placeholder or a reference.
func isActive(spec []byte) bool {
	return active.Match(spec) || slices.ContainsFunc(listNames(spec), activeInName.MatchString)
}

// listNames returns the fields of a spec whose placeholders need no $.
func listNames(spec []byte) []string {
	var s struct {
		Sink struct {
			Topic, Subject, Stream, Channel, Path string
			EventType                             string `json:"event_type"`
		}
		Probe   struct{ URL string }
		Signing struct{ Content string }
	}
	_ = json.Unmarshal(spec, &s) // the kind's Check reports wrong types
	return []string{s.Sink.Topic, s.Sink.EventType, s.Sink.Subject, s.Sink.Stream, s.Sink.Channel, s.Sink.Path, s.Probe.URL, s.Signing.Content}
}

// appendShapes appends the expressions of the placeholders in text without their constants: sha256()} for
// ${sha256('a')}. A value that the expression "spec" puts into a placeholder changes its shape only by becoming code.
func appendShapes(shapes []string, text string) []string {
	if strings.IndexAny(text, "{[") == 0 && scan.Valid([]byte(text)) { // a template reads each string on its own
		tokens := json.NewDecoder(strings.NewReader(text))
		tokens.UseNumber()
		for token, err := tokens.Token(); err == nil; token, err = tokens.Token() {
			if inner, isText := token.(string); isText {
				shapes = appendShapes(shapes, inner)
			}
		}
		return shapes
	}
	for _, rest, found := strings.Cut(strings.ReplaceAll(text, "$${", "_"), "${"); found; _, rest, found = strings.Cut(rest, "${") {
		shape := constant.ReplaceAllString(rest, "$3")
		for i, depth := 0, 1; i < len(shape); i++ {
			if depth += strings.Count(shape[i:i+1], "{") - strings.Count(shape[i:i+1], "}"); depth == 0 {
				shape = shape[:i+1]
			}
		}
		shapes = append(shapes, shape)
	}
	return shapes
}
