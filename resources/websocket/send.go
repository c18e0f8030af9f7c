package websocket

import (
	"context"
	"fmt"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
)

// Errors of Send that mean that nothing was sent.
var (
	ErrNotHeld      = control.ErrNotHeld
	ErrNotConnected = control.ErrNotConnected
	ErrBusy         = control.ErrBusy
)

// sendWaitTimeout limits how long Send waits for send_rate.
const sendWaitTimeout = 5 * time.Second

// register makes h available to Send.
func (r *Runner) register(h *socket) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sockets[h.key.ID] = h
}

// unregister removes h from the sockets, unless a newer run has replaced it.
func (r *Runner) unregister(h *socket) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sockets[h.key.ID] == h {
		delete(r.sockets, h.key.ID)
	}
}

// Send writes one message to the WebSocket of a resource that this node holds, and returns the epoch under which it was
// written. Success does not prove that the server received the message. Send waits for the spec's send_rate for at most
// 5 s, or until ctx ends. If nothing was sent, the error wraps ErrNotHeld, ErrNotConnected or ErrBusy. Send is safe for
// concurrent use.
func (r *Runner) Send(ctx context.Context, id string, data []byte, binary bool) (epoch int64, err error) {
	r.mu.Lock()
	h := r.sockets[id]
	r.mu.Unlock()
	if h == nil {
		return 0, ErrNotHeld
	}
	s := h.live.Load()
	if s == nil {
		return 0, ErrNotConnected
	}
	if h.limiter != nil {
		ctx, cancel := limit.WithTimeout(ctx, sendWaitTimeout, nil).FixDeadline()
		defer cancel()
		if err := h.limiter.Wait(ctx); err != nil {
			return 0, fmt.Errorf("%w: %w", ErrBusy, err)
		}
	}
	kind := websocket.TextMessage
	if binary {
		kind = websocket.BinaryMessage
	}
	if err := s.write(kind, data); err != nil {
		return 0, fmt.Errorf("send: %w; the message may have been partly sent", err)
	}
	return h.epoch, nil
}
