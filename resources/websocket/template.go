package websocket

import (
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// exprEnv holds the variables available to a spec's expressions.
type exprEnv struct {
	Data   any            `expr:"data"`   // the message as parsed JSON, or its text; nil if there is no message
	Resume map[string]any `expr:"resume"` // the values from resume.capture
}

// WithData implements pipeline.Env.
func (e exprEnv) WithData(item any) exprEnv { return exprEnv{Data: item, Resume: e.Resume} }

// sendEnv holds the variables available to placeholders in requests and outgoing messages.
type sendEnv struct {
	exprEnv
	placeholder.Common
	URLFrom any `expr:"url_from"` // the response to url_from for this connection
}

// template is an outgoing text with placeholders.
type template = placeholder.Template[sendEnv]

// checkTemplate returns an error if t uses a secret, token or value that the spec does not define.
func (s *spec) checkTemplate(field string, t template) error {
	return errors.Join(placeholder.Check(field, t, s.Secrets), placeholder.CheckToken(field, t, s.Auth.NeedsToken()), s.checkReferences(field, t))
}

// checkHeaderReferences is checkReferences for each header.
func (s *spec) checkHeaderReferences(h placeholder.Headers[sendEnv]) error {
	var errs []error
	for name, value := range h {
		errs = append(errs, s.checkReferences("headers."+name, value.Template))
	}
	return errors.Join(errs...)
}

// checkReferences validates a template's references to resume and url_from.
func (s *spec) checkReferences(field string, t template) error {
	var errs []error
	for _, name := range t.Members("resume") {
		if s.Resume == nil || s.Resume.Capture[name].Empty() {
			errs = append(errs, specs.Invalid(field, fmt.Sprintf(`uses resume.%s, which is not in resume.capture; add it there, such as {%[1]q: "data.%[1]s"}`, name)))
		}
	}
	if s.URLFrom == nil && len(t.Members("url_from")) > 0 {
		errs = append(errs, specs.Invalid(field, "uses the response to url_from, but the spec has no url_from"))
	}
	return errors.Join(errs...)
}

// usesResume reports whether t has a placeholder for a captured value.
func usesResume(t template) bool { return len(t.Members("resume")) > 0 }

// filler fills in the placeholders of one request or message.
type filler = placeholder.Filler[sendEnv]

// newFiller returns a filler with the present time and the spec's secrets.
func (sock *socket) newFiller(values exprEnv, urlResponse any) filler {
	return filler{
		Values:  sendEnv{exprEnv: values, Common: placeholder.Common{Time: time.Now()}, URLFrom: urlResponse},
		Secrets: sock.spec.Secrets, Hidden: sock.feed.Tokens.Secrets,
	}
}

// renderMessage returns the text of t with its placeholders filled in. It may log in.
func (sock *socket) renderMessage(t template, values exprEnv, urlResponse any) (string, error) {
	token, err := sock.obtainTokenFor(t)
	if err != nil {
		return "", err
	}
	f := sock.newFiller(values, urlResponse)
	f.Values.Token = token
	return f.FillText(t)
}
