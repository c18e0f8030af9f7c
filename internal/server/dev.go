package server

import "net/http"

// KillAsked is the log line by which a node of drm dev has a worker killed, whose process drm dev knows: it reads the
// logs of all nodes. Its field "of" names the node.
const KillAsked = "kill asked for"

// kill has the worker of a node killed. It answers first, since that may be the worker which answers.
func (s *server) kill(w http.ResponseWriter, r *http.Request) {
	m, err := s.marking(r)
	if err == nil {
		err = s.findNode(r, &m)
	}
	if err != nil {
		s.refuse(w, err)
		return
	}
	s.tell(w, http.StatusOK, cordonAnswer{Node: m.node, Held: m.held})
	_ = http.NewResponseController(w).Flush() // a caller who is gone needs no answer
	s.Log.Info(KillAsked, "of", m.node)
}
