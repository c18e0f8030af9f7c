package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// cordonAnswer says how a node stands now.
type cordonAnswer struct {
	Node   string          `json:"node"`
	Cordon *cluster.Cordon `json:"cordon"` // null: it takes its part
	Held   int             `json:"held"`   // how many resources it holds
}

// drainAnswer says also where these go.
type drainAnswer struct {
	cordonAnswer
	cluster.Rehearsal
}

// marking is what is asked for about a node.
type marking struct {
	node   string
	held   int // how many resources it holds
	Reason string
	Force  bool // drain it also if some of what it holds can go nowhere
	Dry    bool `json:"dry_run"` // only say where everything would go
}

// cordon has a node be given nothing more.
func (s *server) cordon(r *http.Request) (any, error) {
	m, err := s.marking(r)
	if err == nil {
		err = s.findNode(r, &m)
	}
	if err != nil {
		return nil, err
	}
	return s.mark(r, m, false)
}

// drain has all that a node holds go elsewhere.
func (s *server) drain(r *http.Request) (any, error) {
	m, err := s.marking(r)
	if err == nil {
		err = s.findNode(r, &m)
	}
	if err != nil {
		return nil, err
	}
	seen, err := s.Cluster.Look(r.Context())
	if err != nil {
		return nil, err
	}
	answer := drainAnswer{cordonAnswer{Node: m.node, Held: m.held}, seen.Rehearse(m.node)}
	before, marked := seen.Cordons()[m.node]
	if marked {
		answer.Cordon = &before
	}
	if m.Dry {
		return answer, nil
	}
	if n := len(answer.Bound); n > 0 && !m.Force && !before.Drain {
		return nil, problem{http.StatusConflict, fmt.Sprintf(`%d of the resources that %s holds can go nowhere else, such as %s: %s; with "force": true they run on there`,
			n, m.node, answer.Bound[0].Key, answer.Bound[0].Detail)}
	}
	answer.cordonAnswer, err = s.mark(r, m, true)
	return answer, err
}

// uncordon lets a node take its part again, or, if it is away, when it comes.
func (s *server) uncordon(r *http.Request) (any, error) {
	m, err := s.marking(r)
	if err != nil {
		return nil, err
	}
	was, err := s.marked(r, m.node)
	if err != nil {
		return nil, err
	}
	if away := s.findNode(r, &m); away != nil && was == nil {
		return nil, away
	}
	if was != nil {
		_, err = s.Cluster.Commit(r.Context(), []cluster.Op{{Path: cluster.CordonPath(m.node), Delete: true}})
	}
	return cordonAnswer{Node: m.node, Held: m.held}, err
}

// marking reads what is asked for.
func (s *server) marking(r *http.Request) (m marking, err error) {
	if _, err := query(r); err != nil {
		return m, err
	}
	d := json.NewDecoder(http.MaxBytesReader(nil, r.Body, 64<<10))
	d.DisallowUnknownFields()
	if err := d.Decode(&m); err != nil && !errors.Is(err, io.EOF) { // it may be empty
		return m, badRequest(`the body is not {"reason": "…"}: %v`, err)
	}
	m.node = r.PathValue("node")
	if err := cluster.CheckID(m.node); err != nil {
		return m, badRequest("node: %v", err)
	}
	return m, nil
}

// findNode says that the node is not there, or how much it holds.
func (s *server) findNode(r *http.Request, m *marking) error {
	info, err := s.Cluster.Info(r.Context())
	if err != nil {
		return err
	}
	for _, n := range info.Nodes {
		if n.ID == m.node && n.State != "gone" {
			m.held = n.Held
			return nil
		}
	}
	return problem{http.StatusNotFound, fmt.Sprintf("no node %s is there; GET /v1/cluster lists those that are", m.node)}
}

// marked returns the cordon that a node has, nil for none.
func (s *server) marked(r *http.Request, node string) (*cluster.Cordon, error) {
	answer, err := s.Cluster.Commit(r.Context(), []cluster.Op{{Read: []string{cluster.CordonPath(node)}}})
	if err != nil || answer.Results[0].Read[0].Deleted {
		return nil, err
	}
	c := cluster.ReadCordon(answer.Results[0].Read[0].Value)
	return &c, nil
}

// mark puts the cordon on a node. Of what others say at the same moment, the last word counts.
func (s *server) mark(r *http.Request, m marking, drain bool) (answer cordonAnswer, err error) {
	before, err := s.marked(r, m.node)
	if err != nil {
		return answer, err
	}
	if before == nil {
		before = &cluster.Cordon{}
	}
	now := before.Mark(m.Reason, drain, time.Now())
	value, err := json.Marshal(now)
	if err != nil {
		return answer, err
	}
	_, err = s.Cluster.Commit(r.Context(), []cluster.Op{{Path: cluster.CordonPath(m.node), Value: value}})
	return cordonAnswer{m.node, &now, m.held}, err
}
