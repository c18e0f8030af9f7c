package webhook

import (
	"errors"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// requestEnv holds the variables of the placeholders in a webhook's URLs and headers.
type requestEnv struct {
	Time time.Time `expr:"time"` // of the event, as in its expressions; Common.Time is request.time
	exprEnv
	placeholder.Common
}

type (
	template = placeholder.Template[requestEnv]
	filler   = placeholder.Filler[requestEnv]
)

// usesEvent reports whether a placeholder of t refers to a variable of exprEnv.
func usesEvent(t template) bool {
	for field := range reflect.TypeFor[exprEnv]().Fields() {
		if t.Uses(field.Tag.Get("expr")) {
			return true
		}
	}
	return false
}

// checkTarget compiles and validates the request of a delivery.
func (s *spec) checkTarget() error {
	err := s.Target.Check(&s.Request, &s.Network, s.reservedHeaders()...)
	s.urlVaries = usesEvent(s.URL.Template)
	return err
}

// checkCopyURL compiles and validates dead_letter.url. Only a copy to the receiver has its headers and its token.
func (s *spec) checkCopyURL() error {
	const field = "dead_letter.url"
	s.copies = &placeholder.Request[requestEnv]{Secrets: s.Secrets}
	err := s.copies.URL.Compile(field, s.DeadLetter.URL, s.Secrets, true, s.Network.CheckURL) // the token is checked below
	if s.copiesToReceiver() {
		s.copies.Headers = s.listEventlessHeaders()
	}
	return errors.Join(err,
		placeholder.CheckToken(field, s.copies.URL.Template, s.copiesToReceiver() && s.Auth.NeedsToken()),
		specs.InvalidIf(usesEvent(s.copies.URL.Template), field, "has a ${…} from the event; this field has secret, token and request.time"))
}

// listEventlessHeaders returns the headers that don't depend on an event, for the requests that have none.
func (s *spec) listEventlessHeaders() placeholder.Headers[requestEnv] {
	headers := maps.Clone(s.Headers)
	maps.DeleteFunc(headers, func(_ string, h placeholder.Header[requestEnv]) bool { return usesEvent(h.Template) })
	return headers
}

// newFiller returns the filler for a request that is sent now. The filler adds every value that it computes from a
// secret to hidden, so that errors don't show it.
func (s *spec) newFiller(event exprEnv, token string, hidden *secrets.Set) filler {
	return filler{
		Values:  requestEnv{Time: event.Time, exprEnv: event, Common: placeholder.Common{Time: time.Now(), Token: token}},
		Secrets: s.Secrets, Hidden: hidden, StrictHeaders: true,
	}
}

// eventError marks the failure of a placeholder for which the event is to blame.
type eventError struct{ error }

// fillDelivery returns the URL of a delivery, and sets the headers that are templates. The error is an eventError only
// if a placeholder fails on the event. An unreadable secret or a malformed key concerns all events, and must not turn
// them into dead letters.
func (s *spec) fillDelivery(f filler, h http.Header, body []byte) (string, error) {
	to, err := f.FillRequest(&s.Request, h, s.Method, body)
	if err == nil {
		return to, nil
	}
	all := slices.Clip(s.URL.Template)
	for _, header := range s.Headers {
		all = append(all, header.Template...)
	}
	if errors.Is(err, expr.ErrHeadTooLarge) { // the loop would evaluate the placeholders beyond the limit
		if usesEvent(all) {
			err = eventError{err}
		}
		return "", err
	}
	for part := range slices.Chunk(all, 1) {
		_, otherErr := f.ReadSecrets(part)
		if !usesEvent(part) {
			_, otherErr = f.FillParam(part)
		}
		if otherErr != nil {
			return "", otherErr
		}
	}
	return "", eventError{err}
}
