package server

import (
	"net/http"

	"github.com/drm-cluster/drm/internal/board"
)

type locksAnswer struct {
	Items []board.Lock `json:"items"`
}

// listLocks answers with every lock that is held, its holder and its waiters.
func (s *server) listLocks(r *http.Request) (any, error) {
	if _, err := query(r); err != nil {
		return nil, err
	}
	locks, err := board.ReadLocks(r.Context(), s.Cluster.List)
	return locksAnswer{locks}, err
}
