package webhook

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/drm-cluster/drm/resources"
)

// headerValue is a value in a webhook's headers: a secret, or a template that is filled from each event.
type headerValue struct {
	secret   resources.Secret
	template resources.Template[exprEnv]
}

// UnmarshalJSON reads a template if the value has a ${…}, and otherwise a secret.
func (v *headerValue) UnmarshalJSON(b []byte) error {
	*v = headerValue{}
	var text string
	err := v.secret.UnmarshalJSON(b)
	if err == nil || json.Unmarshal(b, &text) != nil || strings.Contains(text, "${secret:") {
		return err
	}
	if err := v.template.UnmarshalText([]byte(text)); err != nil {
		v.template = nil // a running webhook goes on sending the text as it is
		return resources.Overlooked("", fmt.Sprintf(`has a ${…} that nothing fills in: %v; for a secret write {"from_env": "NAME"}`, err))
	}
	return nil
}

// checkTarget compiles the templates in url and headers, and checks the target. It leaves in s.Target the parts that
// are the same for every event: the url has an asterisk for each expression, and the headers have no templates.
func (s *spec) checkTarget() error {
	if err := s.compileURL(); err != nil {
		return err
	}
	s.Target.Headers = resources.Headers{}
	for name, v := range s.Headers {
		s.Target.Headers[name] = v.secret
	}
	err := s.Target.Check(&s.Network, s.reservedHeaders()...)
	for name, v := range s.Headers {
		if v.template != nil {
			delete(s.Target.Headers, name)
		}
	}
	return err
}

func (s *spec) compileURL() error {
	var t resources.Template[exprEnv]
	if err := t.UnmarshalText([]byte(s.URL)); err != nil {
		return resources.Wrong("url", fmt.Sprintf("has a ${…} that nothing fills in: %v; for a secret write ${secret:name}", err))
	}
	whole, fixed := t.Outline()
	if whole == fixed {
		return nil
	}
	if _, rest, _ := strings.Cut(fixed, "://"); !strings.ContainsAny(rest, "/?") {
		return resources.Wrong("url", "has a ${…} before its path: an event can't choose the host")
	}
	s.URL, s.urlTemplate = whole, t
	return nil
}

// fillHeaders sets the headers that depend on the event.
func (s *spec) fillHeaders(h http.Header, values func() exprEnv) error {
	for name, v := range s.Headers {
		if v.template == nil {
			continue
		}
		value, err := v.template.FillHeader(values())
		if err != nil {
			return fmt.Errorf("set header %s: %w", name, err)
		}
		h.Set(name, value)
	}
	return nil
}
