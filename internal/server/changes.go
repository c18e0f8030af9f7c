package server

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/times"
)

const (
	// maxStreaming is how many follow the changes at a time.
	maxStreaming = 200
	// streamPause is the least time between two messages: what changes twice in between is told once.
	streamPause = 250 * time.Millisecond
	// streamBeat is how often something is sent, so that readers notice silence.
	streamBeat = 5 * time.Second
	// streamPatience is how long a reader may take for what was sent before it is cut off.
	streamPatience = 10 * time.Second
	// loopPause is how long to wait for the loop to reach the revision of the history: both are told together.
	loopPause = 25 * time.Millisecond
	// findMost is how many resources one question to the loop may name: the loop does nothing else meanwhile.
	findMost = 500
)

// stream is one who follows the changes.
type stream struct {
	*server
	w        http.ResponseWriter
	text     bytes.Buffer   // to be sent
	sent     time.Time      // when something was last sent
	wasStale *cluster.Stale // as it was then
}

// changes streams what changes. Every reader gets, at its own pace, the state as it is by then. Nobody waits for slow
// readers: the last changes are kept anyway, and who falls too far behind has to begin anew.
func (s *server) changes(w http.ResponseWriter, r *http.Request) {
	q, err := query(r, "after")
	if err == nil && s.History == nil {
		err = errNoHistory
	}
	after := q.Get("after")
	if last := r.Header.Get("Last-Event-ID"); last != "" {
		after = last // a browser that reconnects sends it, and the old address
	}
	rev := int64(0)
	if err == nil && after != "" {
		rev, err = revision("after", after)
	}
	if err != nil {
		s.refuse(w, err)
		return
	}
	select {
	case s.streaming <- struct{}{}:
		defer func() { <-s.streaming }()
	default:
		w.Header().Set("Retry-After", "1")
		s.refuse(w, problem{http.StatusTooManyRequests, fmt.Sprintf("%d others follow the changes here; ask another node", maxStreaming)})
		return
	}
	setStreamHeaders(w)
	ctx, cancel := untilClosing(r.Context())
	defer cancel()
	_ = (&stream{server: s, w: w}).follow(ctx, after != "", rev) // who is gone, or cut off, comes again by itself
}

// follow tells of changes until ctx ends or the reader doesn't take them.
func (s *stream) follow(ctx context.Context, resumed bool, after int64) error {
	at, known := s.History.Since(after)
	if !resumed {
		now, _, _ := s.History.Changes(at)
		at, known = now.Next, true
	}
	look := time.NewTicker(time.Second) // at whether the view is stale
	defer look.Stop()
	for {
		changes, all, more := s.History.Changes(at)
		stale := s.stale()
		if !known || !all || s.wasStale != nil && stale == nil {
			s.event("reset", struct{}{})
		} else if err := s.look(ctx, changes.Nodes, changes.Resources, changes.Rev); err != nil {
			return err
		} else {
			for _, entry := range changes.Entries {
				s.event("history", entry)
			}
		}
		if stale != nil && (s.wasStale == nil || *stale != *s.wasStale) {
			s.event("stale", stale)
		}
		s.wasStale = stale
		if s.text.Len() > 0 || time.Since(s.sent) > streamBeat-time.Second {
			if err := s.now(changes.Whole); err != nil {
				return err
			}
		}
		at, known = changes.Next, true
		if err := times.Pause(ctx, streamPause); err != nil {
			return err
		}
		select {
		case <-more:
		case <-look.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// event adds an event to what is to be sent.
func (s *stream) event(name string, data any) { appendEvent(&s.text, name, data) }

// now ends what is sent together: with the revision from which to go on, since all before it has been told.
func (s *stream) now(rev int64) error {
	fmt.Fprintf(&s.text, "id: %d\n", rev)
	s.event("now", struct {
		Time  time.Time      `json:"time"`
		Rev   int64          `json:"revision,string"`
		Stale *cluster.Stale `json:"stale,omitempty"`
	}{time.Now().UTC(), rev, s.wasStale})
	s.sent = time.Now()
	return flushEvents(s.w, &s.text)
}

// look tells how nodes and resources are, as of a revision or later.
func (s *stream) look(ctx context.Context, nodes []string, resources []cluster.Key, rev int64) error {
	if len(nodes) > 0 {
		info, err := s.info(ctx)
		for err == nil && info.Rev < rev {
			if err = times.Pause(ctx, loopPause); err == nil {
				info, err = s.info(ctx)
			}
		}
		if err != nil {
			return err
		}
		for _, id := range nodes {
			at := slices.IndexFunc(info.Nodes, func(n cluster.NodeInfo) bool { return n.ID == id && control.IsLive(n) })
			if at < 0 {
				s.event("node", map[string]string{"id": id, "state": "gone"})
			} else {
				s.event("node", info.Nodes[at])
			}
		}
	}
	for some := range slices.Chunk(resources, findMost) {
		found, err := s.find(ctx, some, rev)
		if err != nil {
			return err
		}
		reports, err := s.Control.Reports(ctx, found...)
		if err != nil && s.stale() == nil {
			return err
		}
		there := map[cluster.Key]bool{}
		for _, r := range reports {
			if there[r.Key] = r.SpecRev != 0; there[r.Key] {
				s.event("resource", s.shorten(r))
			}
		}
		for _, key := range some {
			if !there[key] {
				s.event("resource", boardResource{Resource: key.String(), Removed: true})
			}
		}
	}
	return nil
}

// find asks the loop for resources, once it has come as far as the history.
func (s *stream) find(ctx context.Context, keys []cluster.Key, rev int64) ([]cluster.ResourceInfo, error) {
	for {
		if err := s.enter(ctx); err != nil {
			return nil, err
		}
		found, seen, err := s.Cluster.Find(ctx, keys)
		s.leave()
		if err != nil || seen >= rev {
			return found, err
		}
		if err := times.Pause(ctx, loopPause); err != nil {
			return nil, err
		}
	}
}
