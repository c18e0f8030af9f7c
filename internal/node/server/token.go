package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

const tokenPath = "/v1/resources/{kind}/{id}/token"

// loginKinds are the kinds whose specs can have a login.
var loginKinds = []string{"http_poll", "source", "webhook", webSocketKind}

// serveToken handles GET /v1/resources/{kind}/{id}/token. It responds with the access token of the resource's login, or
// forwards the request to the holder.
func (s *server) serveToken(w http.ResponseWriter, r *http.Request) {
	key, err := keyWithoutQuery(r)
	if err == nil && !slices.Contains(loginKinds, key.Kind) {
		err = httpError{http.StatusNotFound, fmt.Sprintf("%s is of kind %s; only these kinds have a login: %s", key, key.Kind, strings.Join(loginKinds, ", "))}
	}
	if err != nil {
		s.writeError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), forwardTimeout-time.Second) // so that a forwarding node gets the reason
	defer cancel()
	token, err := s.Token(ctx, key)
	switch by := r.Header.Get(forwardedByHeader); {
	case err == nil:
		s.writeJSON(w, http.StatusOK, token)
	case errors.Is(err, control.ErrNotHeld) && by == "":
		s.forwardTokenRequest(w, r, key)
	case errors.Is(err, control.ErrNotHeld):
		s.writeError(w, httpError{http.StatusConflict, fmt.Sprintf("%s is moving or has stopped: node %s asked %s, which doesn't run it now; try again", key, by, s.Node)})
	case errors.Is(err, control.ErrNoLogin), errors.Is(err, control.ErrRefreshToken):
		s.writeError(w, httpError{http.StatusUnprocessableEntity, fmt.Sprintf("%s: %v", key, err)})
	case ctx.Err() != nil:
		w.Header().Set("Retry-After", "1")
		s.writeError(w, httpError{http.StatusServiceUnavailable, fmt.Sprintf("%s is still waiting for a new token; try again", key)})
	default:
		s.writeError(w, httpError{http.StatusBadGateway, fmt.Sprintf("%s has no valid token: %v", key, err)})
	}
}

// forwardTokenRequest asks the holder of a resource for its token, and relays the response. It sends the client's own
// token, for the holder to check, so that the nodes' token needs no permission to act for every account. Only a
// client's certificate can't be passed on.
func (s *server) forwardTokenRequest(w http.ResponseWriter, r *http.Request, key cluster.Key) {
	ctx, cancel := context.WithTimeout(r.Context(), forwardTimeout)
	defer cancel()
	credential := requestToken(r)
	answer, err := s.callHolder(ctx, key, "try again", func(info cluster.ResourceInfo) (*http.Response, error) {
		return s.peers.getToken(ctx, info, credential, s.Node)
	})
	switch {
	case err != nil:
		s.writeError(w, err)
	case isDenial(answer.StatusCode) && credential != "":
		s.writeError(w, answer.newDenial(s.Node, "give every node an --access-file with this client's line"))
	case isDenial(answer.StatusCode):
		s.writeError(w, answer.newDenial(s.Node, "a node passes on only a client's token, so send one from the --access-file"))
	case answer.StatusCode == http.StatusNotFound && bytes.Contains(answer.body, []byte(noRouteMessage)):
		s.writeError(w, httpError{http.StatusServiceUnavailable, fmt.Sprintf("node %s holds %s, and its release has no route for tokens; upgrade it", answer.info.Holder, key)})
	default:
		answer.relay(w)
	}
}
