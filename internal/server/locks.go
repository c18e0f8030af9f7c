package server

import (
	"net/http"

	"github.com/drm-cluster/drm/internal/control"
)

type locksAnswer struct {
	Items []control.Lock `json:"items"`
}

// listLocks answers with every lock that is held, its holder and its waiters.
func (s *server) listLocks(r *http.Request) (any, error) {
	if _, err := query(r); err != nil {
		return nil, err
	}
	locks, err := s.Control.Locks(r.Context())
	return locksAnswer{locks}, err
}
