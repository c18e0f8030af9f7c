package server

import (
	"errors"
	"net/http"
	"net/url"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// Route is something that a program serves beside what every node does, such as what a kind has to say.
type Route struct {
	Path   string // a pattern of http.ServeMux
	Says   string // for the index
	Posts  bool   // it does something, so it is asked for with POST
	Answer func(*http.Request) (any, error)
}

// Problem is an error that the caller can do something about; its text says what.
func Problem(status int, text string) error { return problem{status, text} }

// StatusOf returns the status of a Problem.
func StatusOf(err error) (status int, ok bool) {
	var p problem
	ok = errors.As(err, &p)
	return p.status, ok
}

// Query reads the query strictly: a parameter that is not among those allowed is a Problem.
func Query(r *http.Request, allowed ...string) (url.Values, error) { return query(r, allowed...) }

// Key is the resource that the path of a request names.
func Key(r *http.Request) (cluster.Key, error) {
	key, err := control.ParseKey(r.PathValue("kind"), r.PathValue("id"))
	if err != nil {
		return key, badRequest("%v", err)
	}
	return key, nil
}

// answered makes a handler of a Route's function.
func (s *server) answered(answer func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		value, err := answer(r)
		if errors.Is(err, cluster.ErrNoResource) {
			if key, wrong := Key(r); wrong == nil {
				err = s.unknown(key)
			}
		}
		if status, ok := StatusOf(err); ok && status == http.StatusTooManyRequests {
			w.Header().Set("Retry-After", "1")
		}
		if err != nil {
			s.refuse(w, err)
			return
		}
		s.tell(w, http.StatusOK, value)
	}
}
