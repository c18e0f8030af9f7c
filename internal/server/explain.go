package server

import (
	"net/http"

	"github.com/drm-cluster/drm/cluster"
)

// explainAnswer has 64-bit numbers as strings.
type explainAnswer struct {
	cluster.Explanation
	SpecRev int64 `json:"spec_revision,string"`
	Epoch   int64 `json:"epoch,omitempty,string"`
}

// explain says why a resource is where it is, by the plan that all nodes make.
func (s *server) explain(r *http.Request) (any, error) {
	if _, err := query(r); err != nil {
		return nil, err
	}
	key, err := Key(r)
	if err != nil {
		return nil, err
	}
	seen, err := s.Cluster.Look(r.Context())
	if err != nil {
		return nil, err
	}
	e, known := seen.Explain(key)
	if !known {
		return nil, s.unknown(key)
	}
	if e.Pending.Hindered(s.trouble()); e.Pending != nil {
		e.Why = e.Pending.Detail
	}
	infos := []cluster.ResourceInfo{e.ResourceInfo}
	s.learn(r.Context(), infos)
	e.ResourceInfo = infos[0]
	return explainAnswer{e, e.SpecRev, e.Epoch}, nil
}
