package server

import (
	"net/http"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// staleHeader is on every answer of a node whose view is stale. Its value is when etcd last answered.
const staleHeader = "Drm-Stale-Since"

// stale returns why the node's view is out of date, nil if it is fresh. A server without Stats has no view.
func (s *server) stale() *cluster.Stale {
	if s.Cluster.Stats == nil {
		return nil
	}
	return s.Cluster.Stats().Stale
}

// markStale adds staleHeader to the answers of next.
func (s *server) markStale(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if stale := s.stale(); stale != nil {
			w.Header().Set(staleHeader, stale.Since.Format(time.RFC3339))
		}
		next.ServeHTTP(w, r)
	})
}
