package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

const (
	// maxSending limits concurrent send requests, whose bodies are held in memory.
	maxSending = 64
	// sendTimeout limits one send request, including forwarding to another node.
	sendTimeout = 10 * time.Second
	// maxMessageBytes is the maximum size of a message.
	maxMessageBytes = 1 << 20
	// maxResponseBytes limits the headers, and an error or send response, that are read from another node.
	maxResponseBytes = 64 << 10
	// forwardedByHeader names the node that has forwarded a request. Such a request is not forwarded again, because two
	// nodes with different views would forward it in a loop.
	forwardedByHeader = "Drm-Forwarded-By"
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
	select {
	case s.sendSlots <- struct{}{}:
		defer func() { <-s.sendSlots }()
	default:
		w.Header().Set("Retry-After", "1")
		s.writeError(w, httpError{http.StatusTooManyRequests, "too many concurrent send requests; try again in a second"})
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), sendTimeout)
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
		w.Header().Set("Retry-After", "1")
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
	info, err := s.findRemoteHolder(ctx, m.key)
	if err != nil {
		s.writeError(w, err)
		return
	}
	response, err := s.peers.Send(ctx, info, r.Header.Get("Content-Type"), m.data, s.Node)
	if dial := (*net.OpError)(nil); errors.As(err, &dial) && dial.Op == "dial" {
		s.writeError(w, fmt.Errorf("call node %s, which holds %s, at %s: %w", info.Holder, m.key, info.Address, err))
		return
	}
	var body []byte
	if err == nil {
		defer response.Body.Close()
		body, err = io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	}
	if err != nil {
		s.writeError(w, httpError{http.StatusBadGateway, fmt.Sprintf("node %s did not respond; the message may have been sent: %v", info.Holder, err)})
		return
	}
	if isDenial(response.StatusCode) && !bytes.Contains(body, []byte(readOnlyMessage)) { // the client's credentials are fine
		s.writeError(w, httpError{http.StatusServiceUnavailable, fmt.Sprintf("node %s holds %s, and responded %s to node %s; %s, or send to node %[1]s directly",
			info.Holder, m.key, response.Status, s.Node, CredentialsRemedy)})
		return
	}
	for _, name := range []string{"Content-Type", "Retry-After"} {
		if value := response.Header.Get(name); value != "" {
			w.Header().Set(name, value)
		}
	}
	w.WriteHeader(response.StatusCode)
	w.Write(body) //nolint:errcheck // fails only if the client is gone
}

// findRemoteHolder returns the resource key if another node with an HTTP address holds it, and otherwise an error.
func (s *server) findRemoteHolder(ctx context.Context, key cluster.Key) (cluster.ResourceInfo, error) {
	info, known, err := s.findResource(ctx, key)
	switch {
	case err != nil:
		return info, err
	case !known:
		return info, s.resourceNotFound(key)
	case info.Holder == "" || info.Holder == s.Node:
		return info, httpError{http.StatusServiceUnavailable, fmt.Sprintf("no node is running %s; see GET /v1/resources/%s for the reason", key, key)}
	case info.Address == "":
		return info, httpError{http.StatusServiceUnavailable, fmt.Sprintf("node %s holds %s, but has published no HTTP address", info.Holder, key)}
	}
	return info, nil
}
