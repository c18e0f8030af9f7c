package websocket

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/resources"
)

// exprEnv holds the variables available to a spec's expressions.
type exprEnv struct {
	Data   any            `expr:"data"`   // the message as parsed JSON, or its text; nil if there is no message
	Resume map[string]any `expr:"resume"` // the values from resume.capture
}

// WithData implements pipeline.Env.
func (e exprEnv) WithData(item any) exprEnv { return exprEnv{Data: item, Resume: e.Resume} }

// sendEnv holds the variables available to placeholders in outgoing messages. No other environment has the secrets, so
// they can reach only the server and never the sink.
type sendEnv struct {
	exprEnv
	URLFrom any               `expr:"url_from"` // the response to url_from for this connection
	Secret  map[string]string `expr:"secret"`
	Time    time.Time         `expr:"time"` // the time of rendering, the same for all placeholders
}

// template is an outgoing text with placeholders.
type template = resources.Template[sendEnv]

// checkTemplate returns an error if t uses a secret or value that the spec does not define.
func (s *spec) checkTemplate(field string, t template) error {
	return errors.Join(t.Check(field, s.Secrets), s.checkReferences(field, t))
}

// checkReferences validates a template's references to resume and url_from.
func (s *spec) checkReferences(field string, t template) error {
	var errs []error
	for _, name := range t.Members("resume") {
		if s.Resume == nil || s.Resume.Capture[name].Empty() {
			errs = append(errs, resources.Wrong(field, fmt.Sprintf(`uses resume.%s, which is not in resume.capture; add it there, such as {%[1]q: "data.%[1]s"}`, name)))
		}
	}
	if s.URLFrom == nil && len(t.Members("url_from")) > 0 {
		errs = append(errs, resources.Wrong(field, "uses the response to url_from, but the spec has no url_from"))
	}
	return errors.Join(errs...)
}

// usesResume reports whether t has a placeholder for a captured value.
func usesResume(t template) bool { return len(t.Members("resume")) > 0 }

// render returns the text of t with its placeholders filled. Its errors contain no values.
func (s *spec) render(t template, values exprEnv, urlResponse any) (string, error) {
	all := sendEnv{exprEnv: values, URLFrom: urlResponse}
	if err := all.prepareFor(t, s.Secrets); err != nil {
		return "", err
	}
	return t.Fill(all, s.Secrets)
}

// renderMessage is spec.render, and adds what t computes from secrets, such as a JWT, to the secrets of the run.
func (sock *socket) renderMessage(t template, values exprEnv, urlResponse any) (string, error) {
	text, err := sock.spec.render(t, values, urlResponse)
	if len(sock.spec.Secrets) > 0 && t.Uses("secret") {
		sock.feed.Tokens.Secrets.AddFrom(&t[0], text)
	}
	return text, err
}

// prepareFor sets the time, and reads the secrets that the expressions of t use.
func (e *sendEnv) prepareFor(t template, secrets resources.Secrets) error {
	e.Time = time.Now()
	for _, name := range slices.Compact(slices.Sorted(slices.Values(t.Members("secret")))) {
		value, err := secrets[name].Read()
		if err != nil {
			return fmt.Errorf("fill in secret.%s: %w", name, err)
		}
		if e.Secret == nil {
			e.Secret = map[string]string{}
		}
		e.Secret[name] = value
	}
	return nil
}

// compileURL returns the outline and the template of a URL with expressions. Other URLs are returned unchanged.
func (s *spec) compileURL(raw string, secrets resources.Secrets) (outline string, t template, err error) {
	if strings.Count(raw, "${") == strings.Count(raw, "${secret:") || t.UnmarshalText([]byte(raw)) != nil {
		return raw, nil, nil //nolint:nilerr // Secrets.CheckURL reports the placeholders that are left
	}
	outline, fixed := t.Outline()
	if outline == fixed {
		return raw, nil, nil
	}
	return outline, t, errors.Join(t.Check("url", secrets), s.checkReferences("url", t),
		resources.WrongIf(!hasFixedHost(t), "url", "has a ${…} before its path: an expression can't choose the host"))
}

// hasFixedHost reports whether the path or query of a URL begins before its first expression.
func hasFixedHost(t template) bool {
	outline, fixed := t.Outline()
	_, rest, _ := strings.Cut(fixed, "://")
	return outline == fixed || strings.ContainsAny(rest, "/?")
}

// fillURL returns the URL for the results of compileURL, with escaped values and secrets.
func fillURL(url string, t template, values sendEnv, secrets resources.Secrets) (_ string, err error) {
	if t != nil {
		if err := values.prepareFor(t, secrets); err != nil {
			return "", err
		}
		if url, err = t.FillURL(values); err != nil {
			return "", err
		}
	}
	return secrets.FillURL(url)
}
