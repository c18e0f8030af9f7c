package server

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/metrics/rates"
)

// maxTails is the number of tails that a node serves at a time.
const maxTails = 32

// serveTail streams the messages of a resource as server-sent events.
func (s *server) serveTail(w http.ResponseWriter, r *http.Request) {
	key, err := s.checkTail(r)
	if err != nil {
		s.writeError(w, err)
		return
	}
	ctx, emit := r.Context(), startTailStream(w)
	switch {
	case r.Method == http.MethodHead:
	case r.Header.Get(forwardedByHeader) != "": // the caller follows the resource across moves itself
		err = s.tailLocally(ctx, key, emit)
	default:
		err = s.newTail(key).Run(ctx, emit)
	}
	if err != nil && ctx.Err() == nil {
		_ = emit([]TailEvent{{Type: tailEnd, Detail: err.Error()}}) // the client may be gone
	}
}

// checkTail returns the resource that a request names, or why it can't be tailed here.
func (s *server) checkTail(r *http.Request) (cluster.Key, error) {
	key, err := keyWithoutQuery(r)
	switch {
	case err != nil:
		return key, err
	case s.hidesMessages():
		return key, httpError{http.StatusForbidden, "a --read-only node shows messages only to callers with the permission operate; see --access-file"}
	case r.Header.Get(forwardedByHeader) != "":
		return key, s.checkHasMessages(key)
	}
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	if _, err = s.Control.Spec(ctx, key); errors.Is(err, cluster.ErrNoResource) {
		err = s.resourceNotFound(key)
	}
	return key, err
}

// hidesMessages reports whether the node is read-only and has no authentication. Its clients are meant to be mere
// readers, so they may not tail messages.
func (s *server) hidesMessages() bool {
	return s.Access != nil && s.Access.ReadOnly && !s.Access.RequiresAuthentication()
}

// checkHasMessages returns a 422 error unless resources of the kind of key have messages to tail.
func (s *server) checkHasMessages(key cluster.Key) error {
	if s.Rates == nil || !slices.Contains(s.Rates.MessageKinds, key.Kind) {
		return httpError{http.StatusUnprocessableEntity, fmt.Sprintf("resources of kind %s have no messages that drm could show", key.Kind)}
	}
	return nil
}

// newTail returns a Tail that finds the holder in this node's view.
func (s *server) newTail(key cluster.Key) Tail {
	return Tail{
		Locate: func(ctx context.Context) (cluster.ResourceInfo, error) {
			ctx, cancel := context.WithTimeout(ctx, queryTimeout)
			defer cancel()
			info, known, err := s.findResource(ctx, key)
			if err == nil && !known { // the view may lag
				_, err = s.Control.Spec(ctx, key)
			}
			return info, err
		},
		Read: func(ctx context.Context, info cluster.ResourceInfo, emit func([]TailEvent) error) error {
			if info.Holder == s.Node {
				return s.tailLocally(ctx, key, emit)
			}
			return ReadTail(ctx, s.peers, info, emit)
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
		ended := times.Sleep(ctx, tailInterval) // the last messages of a node that leaves are still sent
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
			if time.Since(sent) < heartbeatInterval {
				return nil
			}
			text.WriteString(": heartbeat\n\n")
		}
		sent = time.Now()
		return flushEvents(w, &text)
	}
}

const (
	// tailInterval is how often a tail drains its tap and looks up the holder. With the tap's size, it bounds the rate.
	tailInterval = 200 * time.Millisecond
	// tailRetryDelay is the delay before a tail connects to the same holder again.
	tailRetryDelay = time.Second
	// maxTailLine bounds one event of another node: a truncated message and subject, with every byte escaped.
	maxTailLine = 1 << 20
)

// The types of TailEvent.
const (
	tailMessage  = "message"
	tailAttached = "attached" // Node's messages follow
	tailWaiting  = "waiting"  // there is no holder, or it can't be reached
	tailSkipped  = "skipped"  // Count messages are not shown
	tailEnd      = "end"      // reconnecting would not help
)

// TailEvent is a message of a resource or, if Message is nil, a notice about the tail.
type TailEvent struct {
	Type string `json:"type"`
	Node string `json:"node,omitempty"`
	*rates.Message
	Count  int64  `json:"count,omitempty"`
	Detail string `json:"detail,omitempty"` // the notice in words
}

func skippedEvent(node string, count int64, reason string) TailEvent {
	return TailEvent{Type: tailSkipped, Node: node, Count: count, Detail: fmt.Sprintf("%d not shown: %s", count, reason)}
}

// Tail follows the messages of a resource from holder to holder, for drm tail and for the HTTP API.
type Tail struct {
	// Locate returns the resource as it is now, or cluster.ErrNoResource.
	Locate func(context.Context) (cluster.ResourceInfo, error)
	// Read emits the events of one holder until ctx ends or the holder's stream fails.
	Read func(ctx context.Context, info cluster.ResourceInfo, emit func([]TailEvent) error) error
}

// Run emits events until ctx ends, emit fails, the resource is removed or its holder refuses the tail. It also calls
// emit without events, every tailInterval.
func (t Tail) Run(ctx context.Context, emit func([]TailEvent) error) error {
	var reading sync.WaitGroup
	defer reading.Wait()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	out := &tailOutput{emit: emit, end: end}
	holder, detach := "", func() {}
	for ctx.Err() == nil {
		info, err := t.Locate(ctx)
		if info.Pending != nil {
			info.Holder = "" // the claim of a dead node may still exist
		}
		removed := errors.Is(err, cluster.ErrNoResource)
		if next := info.Holder + info.Address; holder != "" && (removed || err == nil && next != holder) {
			_ = times.Sleep(ctx, tailInterval+tailInterval/2) // the old holder drains its tap once more
			detach()
			reading.Wait()
			holder = ""
		}
		switch {
		case removed:
			return errors.New("the resource was removed")
		case holder != "":
		case err != nil:
			out.reportWaiting(err.Error())
		case info.Pending != nil && info.Pending.Reason != cluster.UnheldWaiting:
			out.reportWaiting(info.Pending.Reason + ": " + info.Pending.Detail)
		case info.Holder == "":
			out.reportWaiting("no node holds the resource")
		default:
			attached, cancel := context.WithCancel(ctx)
			holder, detach = info.Holder+info.Address, cancel
			reading.Go(func() { t.readHolder(attached, info, out) })
		}
		_ = out.send(nil) // an error ends ctx
		_ = times.Sleep(ctx, tailInterval)
	}
	return context.Cause(ctx)
}

// readHolder reads from one holder, and reconnects, until ctx ends.
func (t Tail) readHolder(ctx context.Context, info cluster.ResourceInfo, out *tailOutput) {
	for ctx.Err() == nil {
		err := t.Read(ctx, info, out.send)
		status, _ := StatusOf(err)
		if refusal, ok := errors.AsType[*ResponseError](err); ok {
			status = refusal.Status
		}
		switch {
		case ctx.Err() != nil:
		case status/100 == 4 && status != http.StatusTooManyRequests:
			out.end(err)
		default:
			out.reportWaiting(err.Error())
		}
		_ = times.Sleep(ctx, tailRetryDelay)
	}
}

// tailOutput serialises the calls of emit, drops repeated notices, and reports the messages missed between two streams.
type tailOutput struct {
	emit func([]TailEvent) error
	end  context.CancelCauseFunc

	mu         sync.Mutex
	failed     error  // of emit
	waiting    string // the last notice since the tail was attached
	epoch, seq int64  // of the last message that was shown or reported as skipped
	reattached bool   // and no message has been shown since
}

// reportWaiting emits a notice that the tail is waiting, and why.
func (o *tailOutput) reportWaiting(reason string) {
	_ = o.send([]TailEvent{{Type: tailWaiting, Detail: "waiting: " + reason}}) // an error ends the tail
}

// send emits events, without repeated waiting notices and with a count of the messages missed before a reattachment. An
// error of emit ends the tail.
func (o *tailOutput) send(events []TailEvent) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	var shown []TailEvent
	for _, e := range events {
		switch {
		case e.Message != nil:
			if e.Epoch != o.epoch {
				o.epoch, o.seq = e.Epoch, 0
			}
			if missed := e.Seq - o.seq - 1; missed > 0 && o.reattached {
				shown = append(shown, skippedEvent(e.Node, missed, "received before the tail was attached"))
			}
			o.seq, o.reattached = e.Seq, false
		case e.Type == tailAttached:
			o.waiting, o.reattached = "", o.epoch != 0 || o.waiting != ""
		case e.Type == tailWaiting && e.Detail == o.waiting:
			continue
		case e.Type == tailWaiting:
			o.waiting = e.Detail
		}
		o.seq += e.Count
		shown = append(shown, e)
	}
	if o.failed == nil {
		o.failed = o.emit(shown)
	}
	if o.failed != nil {
		o.end(o.failed)
	}
	return o.failed
}

// ReadTail is Tail.Read over HTTP.
func ReadTail(ctx context.Context, c *Caller, info cluster.ResourceInfo, emit func([]TailEvent) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(heartbeatInterval, func() { cancel(errors.New("no answer")) })
	defer silence.Stop()
	body, err := c.get(ctx, holderNode(info), "/v1/resources/"+info.Key.String()+"/tail", "tail")
	if err != nil {
		return err
	}
	defer body.Close()
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, maxTailLine)
	for err == nil && lines.Scan() {
		silence.Stop() // emit may block
		if data, ok := bytes.CutPrefix(lines.Bytes(), []byte("data: ")); ok {
			var e TailEvent
			if err = json.Unmarshal(data, &e); err == nil {
				err = emit([]TailEvent{e})
			}
		}
		silence.Reset(2 * heartbeatInterval)
	}
	return fmt.Errorf("lost the stream of node %s: %w", info.Holder, cmp.Or(lines.Err(), err, errors.New("the node closed it")))
}
