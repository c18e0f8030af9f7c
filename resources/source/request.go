package source

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/internal/feed/placeholder"
	"github.com/drm-cluster/drm/resources/post"
)

// checkRequest compiles and validates the placeholders, and then the embedded pull.Spec, which gets the parts that are
// the same in every request.
func (s *spec) checkRequest() error {
	var urlErr, bodyErr error
	s.Spec.Body, s.Spec.Headers = s.Body, s.Headers.ListFixed()
	s.URL, s.urlTemplate, urlErr = placeholder.ParseURL[placeholder.Common]("url", s.URL, s.Secrets)
	if urlErr != nil {
		return urlErr
	}
	s.bodyTemplate, bodyErr = placeholder.ParseText[placeholder.Common]("body", s.Body)
	return errors.Join(s.Spec.Check(), s.Headers.Check("headers", s.Secrets), bodyErr, placeholder.Check("body", s.bodyTemplate, s.Secrets))
}

// prepareRequest is the callback pull.Question.Prepare. It fills in the placeholders.
func (rc *reconciler) prepareRequest(r *post.Request) (err error) {
	s := rc.spec
	filler := placeholder.Filler[placeholder.Common]{Values: placeholder.Common{Time: time.Now()}, Secrets: s.Secrets, Hidden: rc.hidden}
	body := s.Body
	if s.bodyTemplate != nil {
		if body, err = filler.FillBody(s.bodyTemplate, s.Headers.ContentType()); err != nil {
			return fmt.Errorf("body: %w", err)
		}
	}
	r.Body = []byte(body)
	r.FillHeader = func(h http.Header, to string) error { return filler.FillHeaders(s.Headers, h, r.Method, to, r.Body) }
	r.URL, err = filler.FillURL(s.URL, s.urlTemplate)
	return err
}
