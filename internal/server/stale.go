package server

import (
	"context"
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

// failFastWhenStale makes the calls to the store fail at once while the view is stale. Each would wait for its timeout,
// and keep other requests from the loop meanwhile.
func (s *server) failFastWhenStale() {
	store := s.Cluster
	s.Cluster.Commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
		if stale := s.stale(); stale != nil {
			return cluster.Answer{}, stale
		}
		return store.Commit(ctx, ops)
	}
	if store.List != nil {
		s.Cluster.List = func(ctx context.Context, below string, each func(cluster.Record)) error {
			if stale := s.stale(); stale != nil {
				return stale
			}
			return store.List(ctx, below, each)
		}
	}
	if store.Look != nil {
		s.Cluster.Look = func(ctx context.Context) (*cluster.Snapshot, error) {
			if stale := s.stale(); stale != nil {
				return nil, stale
			}
			return store.Look(ctx)
		}
	}
}
