package server

import (
	"context"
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
	ctx, cancel := context.WithTimeout(r.Context(), control.RestartTimeout)
	defer cancel()
	next, err := s.Control.Restart(ctx, key)
	if errors.Is(err, control.ErrNotRestartable) {
		err = problem{http.StatusConflict, err.Error()}
	}
	return next, err
}
