package server

import (
	"errors"
	"net/http"

	"github.com/drm-cluster/drm/internal/control"
)

// restartResource restarts a resource, whichever node holds it.
func (s *server) restartResource(r *http.Request) (any, error) {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return nil, err
	}
	next, err := s.Control.Restart(r.Context(), key)
	if errors.Is(err, control.ErrNotRestartable) {
		err = problem{http.StatusConflict, err.Error()}
	}
	return next, err
}
