package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
)

// maxTails is the number of tails that a node serves at a time.
const maxTails = 32

// tailHandler returns the handler that streams the messages of a resource as server-sent events.
func (s *server) tailHandler() http.HandlerFunc {
	slots := make(chan struct{}, maxTails)
	return func(w http.ResponseWriter, r *http.Request) {
		key, err := s.checkTail(r)
		if err != nil {
			s.refuse(w, err)
			return
		}
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		default:
			w.Header().Set("Retry-After", "1")
			s.refuse(w, problem{http.StatusTooManyRequests, fmt.Sprintf("this node serves %d tails already", maxTails)})
			return
		}
		ctx, cancel := untilClosing(r.Context())
		defer cancel()
		emit := startTailStream(w)
		switch {
		case r.Method == http.MethodHead:
		case r.Header.Get(forwardedBy) != "": // the caller follows the resource itself
			err = s.tailLocally(ctx, key, emit)
		default:
			err = s.newTail(key).Run(ctx, emit)
		}
		if err != nil && ctx.Err() == nil {
			_ = emit([]TailEvent{{Type: tailEnd, Detail: err.Error()}}) // the client may be gone
		}
	}
}

// checkTail returns the resource that a request names, or why it can't be tailed here.
func (s *server) checkTail(r *http.Request) (cluster.Key, error) {
	key, err := keyWithoutQuery(r)
	switch {
	case err != nil:
		return key, err
	case s.hidesMessages():
		return key, problem{http.StatusForbidden, "a --read-only node shows messages only to callers with the permission operate; see --access-file"}
	case r.Header.Get(forwardedBy) != "":
		return key, s.checkHasMessages(key)
	}
	ctx, cancel := context.WithTimeout(r.Context(), askTimeout)
	defer cancel()
	if _, err = s.Control.Spec(ctx, key); errors.Is(err, cluster.ErrNoResource) {
		err = s.unknown(key)
	}
	return key, err
}

// hidesMessages reports whether the node is read-only and open to everybody. Its callers are meant to be readers.
func (s *server) hidesMessages() bool {
	return s.Access != nil && s.Access.ReadOnly && !s.Access.Asks()
}

func (s *server) checkHasMessages(key cluster.Key) error {
	if s.Rates == nil || !slices.Contains(s.Rates.MessageKinds, key.Kind) {
		return problem{http.StatusUnprocessableEntity, fmt.Sprintf("resources of kind %s have no messages that drm could show", key.Kind)}
	}
	return nil
}

// newTail returns a Tail that finds the holder in this node's view.
func (s *server) newTail(key cluster.Key) Tail {
	return Tail{
		Locate: func(ctx context.Context) (cluster.ResourceInfo, error) {
			ctx, cancel := context.WithTimeout(ctx, askTimeout)
			defer cancel()
			info, known, err := s.find(ctx, key)
			if err == nil && !known { // the view may lag
				_, err = s.Control.Spec(ctx, key)
			}
			return info, err
		},
		Read: func(ctx context.Context, info cluster.ResourceInfo, emit func([]TailEvent) error) error {
			if info.Holder == s.Node {
				return s.tailLocally(ctx, key, emit)
			}
			return ReadTail(ctx, s.between, info, emit)
		},
	}
}

// tailLocally emits the messages that a resource receives on this node, until ctx ends or emit fails.
func (s *server) tailLocally(ctx context.Context, key cluster.Key, emit func([]TailEvent) error) error {
	if err := s.checkHasMessages(key); err != nil {
		return err
	}
	tap := s.Rates.OpenTap(key)
	defer s.Rates.CloseTap(tap)
	err := emit([]TailEvent{{Type: tailAttached, Node: s.Node, Detail: "attached to node " + s.Node}})
	for err == nil {
		ended := times.Pause(ctx, tailInterval) // the last messages of a node that leaves are still sent
		messages, skipped := tap.Drain()
		var events []TailEvent
		for i := range messages {
			events = append(events, TailEvent{Type: tailMessage, Node: s.Node, Message: &messages[i]})
		}
		if skipped > 0 {
			events = append(events, skippedEvent(s.Node, skipped, "more arrived than a tail shows"))
		}
		err = errors.Join(ended, emit(events))
	}
	return err
}

// startTailStream returns a function that sends events. A call without events sends a heartbeat if one is due.
func startTailStream(w http.ResponseWriter) func([]TailEvent) error {
	setStreamHeaders(w)
	var sent time.Time
	return func(events []TailEvent) error {
		var text bytes.Buffer
		for _, e := range events {
			appendEvent(&text, e.Type, e)
		}
		if len(events) == 0 {
			if time.Since(sent) < streamBeat {
				return nil
			}
			text.WriteString(": heartbeat\n\n")
		}
		sent = time.Now()
		return flushEvents(w, &text)
	}
}
