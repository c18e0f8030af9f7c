package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"unicode/utf8"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

const (
	// maxSending limits concurrent send requests, whose bodies are held in memory.
	maxSending = 64
	// maxMessageBytes is the maximum size of a message.
	maxMessageBytes = 1 << 20
	// webSocketKind is the only kind whose resources can send.
	webSocketKind = "websocket"
)

// sendResponse names the node that has written a message to the connection, and the epoch of its claim.
type sendResponse struct {
	Node  string `json:"node"`
	Epoch string `json:"epoch"`
}

// outgoingMessage is a message to send on a websocket.
type outgoingMessage struct {
	key    cluster.Key
	data   []byte
	binary bool
}

// serveSend handles POST /v1/resources/{kind}/{id}/send. It sends the body on the websocket, or forwards it to the
// holder, and responds once the message is written to the connection.
func (s *server) serveSend(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), forwardTimeout)
	defer cancel()
	m, err := readMessage(w, r)
	if err != nil {
		s.writeError(w, err)
		return
	}
	epoch, err := s.Send(ctx, m.key.ID, m.data, m.binary)
	switch by := r.Header.Get(forwardedByHeader); {
	case err == nil:
		s.writeJSON(w, http.StatusOK, sendResponse{s.Node, strconv.FormatInt(epoch, 10)})
	case errors.Is(err, control.ErrNotHeld) && by == "":
		s.forwardMessage(ctx, w, r, m)
	case errors.Is(err, control.ErrNotHeld):
		s.writeError(w, httpError{http.StatusConflict, fmt.Sprintf("%s has moved: node %s forwarded the message to %s, which no longer holds it; try again", m.key, by, s.Node)})
	case errors.Is(err, control.ErrNotConnected):
		w.Header().Set("Retry-After", "1")
		s.writeError(w, httpError{http.StatusServiceUnavailable, fmt.Sprintf("%s is not connected; see GET /v1/resources/%s for the reason", m.key, m.key)})
	case errors.Is(err, control.ErrBusy):
		s.writeError(w, httpError{http.StatusTooManyRequests, fmt.Sprintf("too many messages for %s: its send_rate is exceeded", m.key)})
	default:
		s.writeError(w, httpError{http.StatusBadGateway, err.Error()})
	}
}

// readMessage reads and validates the target and the body of a send request.
func readMessage(w http.ResponseWriter, r *http.Request) (m outgoingMessage, err error) {
	m.key, err = keyWithoutQuery(r)
	if err != nil {
		return m, err
	}
	if m.key.Kind != webSocketKind {
		return m, httpError{http.StatusNotFound, fmt.Sprintf("%s is of kind %s; only resources of kind %s can send", m.key, m.key.Kind, webSocketKind)}
	}
	contentType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	m.binary = contentType == "application/octet-stream"
	m.data, err = io.ReadAll(http.MaxBytesReader(w, r.Body, maxMessageBytes))
	tooLarge := (*http.MaxBytesError)(nil)
	switch {
	case errors.As(err, &tooLarge):
		return m, httpError{http.StatusRequestEntityTooLarge, fmt.Sprintf("the body is larger than %d bytes", maxMessageBytes)}
	case err != nil:
		return m, badRequest("read the body: %v", err)
	case len(m.data) == 0:
		return m, badRequest("the body is empty; it is the message to send")
	case !m.binary && !utf8.Valid(m.data):
		return m, badRequest("the body is not UTF-8; to send it as a binary message, set Content-Type: application/octet-stream")
	}
	return m, nil
}

// forwardMessage forwards m to the node that holds its resource, and relays that node's response.
func (s *server) forwardMessage(ctx context.Context, w http.ResponseWriter, r *http.Request, m outgoingMessage) {
	answer, err := s.callHolder(ctx, m.key, "the message may have been sent", func(info cluster.ResourceInfo) (*http.Response, error) {
		return s.peers.Send(ctx, info, r.Header.Get("Content-Type"), m.data, s.Node)
	})
	switch {
	case err != nil:
		s.writeError(w, err)
	case isDenial(answer.StatusCode) && !bytes.Contains(answer.body, []byte(readOnlyMessage)):
		s.writeError(w, answer.newDenial(s.Node, CredentialsRemedy))
	default:
		answer.relay(w)
	}
}
