package server

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/page"
)

// pageNames is how many resources the page names before its script has asked for all.
const pageNames = 500

// signIn is the query by which the page has the browser ask for a token.
//
// The token is the password of HTTP's own Basic authentication, so no script ever has it, nor is it kept where one
// could read it: the browser sends it along with what the page asks for, the stream of changes included. That it would
// send it along with what pages of others ask for as well does no harm: they can't read the answers, and what they
// would change is refused (http.CrossOriginProtection).
const signIn = "sign-in"

// page answers a browser.
func (s *server) page(w http.ResponseWriter, r *http.Request) {
	who, _ := s.Access.who(r) // it has been admitted
	if r.URL.Query().Has(signIn) {
		if who.name == anonymous && s.Access.Asks() {
			challenge(w)
			s.refuse(w, problem{http.StatusUnauthorized, errUnknown.Error()})
			return
		}
		w.Header().Set("Location", "./") // http.Redirect would make it absolute, which leaves a reverse proxy's sub-path
		w.WriteHeader(http.StatusSeeOther)
		return
	}
	mayTail := who.may&toOperate != 0 && !s.hidesMessages()
	if s.Access != nil && s.Access.ReadOnly {
		who.may &= toRead
	}
	v := page.View{
		Node: s.Node, Environment: s.Environment, May: who.may.String(), Known: who.name != anonymous || !s.Access.Asks(), Dev: s.Dev,
		StateWords: strings.Join(control.StateWords(), " "), MayTail: mayTail,
	}
	ctx, cancel := context.WithTimeout(r.Context(), askTimeout)
	defer cancel()
	if board, err := s.drawBoard(ctx, pageNames, ""); err != nil {
		v.Error = err.Error()
	} else {
		v.Stale, v.Nodes, v.Total = board.Stale, board.of.Nodes, board.of.Resources
		for _, r := range board.Resources {
			v.Resources = append(v.Resources, page.Row{Resource: r.Resource, Phase: string(r.Phase), State: r.State, Holder: r.Holder, Reason: cmp.Or(r.Error, r.Detail)})
		}
	}
	s.failed(page.Write(w, v))
}

// failed notes what went wrong when there is nobody to tell.
func (s *server) failed(err error) {
	if err != nil {
		s.Log.Warn("http request not answered", "err", err)
	}
}
