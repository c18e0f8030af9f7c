package server

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/history"
	"github.com/drm-cluster/drm/internal/times"
)

const (
	movesStandard = 100
	movesMost     = 1_000_000 // all that a node remembers
)

// recalled makes a handler of a function that asks the history. Some may be asked at a time: an answer can be long.
func (s *server) recalled(answer func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), askTimeout)
		defer cancel()
		if s.History == nil {
			s.refuse(w, errNoHistory)
			return
		}
		if err := take(ctx, s.recalling); err != nil {
			s.refuse(w, err)
			return
		}
		defer func() { <-s.recalling }()
		s.answered(answer)(w, r.WithContext(ctx))
	}
}

// history tells what has happened. Other nodes ask for all of it, once it goes up to a revision.
func (s *server) history(r *http.Request) (any, error) {
	q, err := query(r, "since", "until", "resource", "node", "moves", "at")
	if err != nil {
		return nil, err
	}
	asked := history.Query{Resource: q.Get("resource"), Node: q.Get("node")}
	if asked.Since, err = Moment("since", q.Get("since")); err != nil {
		return nil, err
	}
	if asked.Until, err = Moment("until", q.Get("until")); err != nil {
		return nil, err
	}
	if asked.Moves, err = Number("moves", q.Get("moves"), movesStandard, 0, movesMost); err != nil {
		return nil, err
	}
	if text := q.Get("at"); text != "" {
		rev, err := revision("at", text)
		if err != nil {
			return nil, err
		}
		if !s.History.Reach(r.Context(), rev) {
			return nil, problem{http.StatusServiceUnavailable, "this node has not come to revision " + text + " yet; ask another"}
		}
	}
	if told := s.History.Tell(asked); told != nil {
		return historyAnswer{told, s.stale()}, nil
	}
	if stale := s.stale(); stale != nil {
		return nil, stale
	}
	return nil, errNoHistory
}

type historyAnswer struct {
	*history.Told
	Stale *cluster.Stale `json:"stale,omitempty"`
}

var errNoHistory = problem{http.StatusServiceUnavailable, "this node has just started, and asks the others what was before; ask another, or again in a moment"}

// History asks a node for its history. What that says is wrong is an error of its own words.
func (c *Caller) History(ctx context.Context, of cluster.Node, query url.Values) (*history.Told, error) {
	told := &history.Told{}
	return told, c.Read(ctx, of, "/v1/history?"+query.Encode(), "", told)
}

// HistoryEntry asks for one entry with all its moves.
func (c *Caller) HistoryEntry(ctx context.Context, of cluster.Node, id string) (*history.Entry, error) {
	whole := &history.Entry{}
	for {
		page := &history.Entry{}
		if err := c.Read(ctx, of, fmt.Sprintf("/v1/history/%s?after=%d&limit=%d", url.PathEscape(id), len(whole.Moves), pageMost), "", page); err != nil {
			return nil, err
		}
		page.Moves = append(whole.Moves, page.Moves...)
		if whole = page; len(whole.Moves) >= whole.Count || len(whole.Moves)%pageMost != 0 {
			return whole, nil
		}
	}
}

// WholeHistory asks for all that a node remembers, once it has seen a revision.
func (c *Caller) WholeHistory(ctx context.Context, of cluster.Node, rev int64) (*history.Told, error) {
	return c.History(ctx, of, url.Values{"moves": {strconv.Itoa(movesMost)}, "at": {strconv.FormatInt(rev, 10)}})
}

func (s *server) historyEntry(r *http.Request) (any, error) {
	q, err := query(r, "after", "limit")
	if err != nil {
		return nil, err
	}
	id, err := revision("the id", r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	after, err := Number("after", q.Get("after"), 0, 0, movesMost)
	if err != nil {
		return nil, err
	}
	limit, err := Number("limit", q.Get("limit"), pageMost, 1, pageMost)
	if err != nil {
		return nil, err
	}
	if entry, found := s.History.Entry(id, after, limit); found {
		return entry, nil
	}
	return nil, problem{http.StatusNotFound, "nothing with the id " + r.PathValue("id") + " is remembered here; GET /v1/history lists what is"}
}

// Moment reads a parameter that is a time, or how long ago that was; none is the zero time.
func Moment(name, text string) (time.Time, error) {
	at, ok := times.Read(text)
	if !ok && text != "" {
		return at, badRequest("%s is %q; write how long ago (10m) or a time (2026-11-24T08:00:00Z)", name, text)
	}
	return at, nil
}

// Number reads a parameter that is a number; none is the usual one.
func Number(name, text string, usual, least, most int) (int, error) {
	if text == "" {
		return usual, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < least || n > most {
		return 0, badRequest("%s is %q; it must be a number from %d to %d", name, text, least, most)
	}
	return n, nil
}

func revision(name, text string) (int64, error) {
	rev, err := strconv.ParseInt(text, 10, 64)
	if err != nil || rev < 0 {
		return 0, badRequest("%s is %q; it must be a revision of etcd, such as 48213", name, text)
	}
	return rev, nil
}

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

// setStreamHeaders marks a response as a stream of server-sent events.
func setStreamHeaders(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // nginx buffers responses by default
}

// appendEvent appends a server-sent event whose data is one line of JSON.
func appendEvent(text *bytes.Buffer, name string, data any) {
	fmt.Fprintf(text, "event: %s\ndata: ", name)
	encoder := json.NewEncoder(text) // it ends with a line feed
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(data); err != nil {
		panic(err) // strings, numbers and times always encode
	}
	text.WriteByte('\n')
}

// flushEvents sends and empties text. It fails if the client doesn't read within streamPatience.
func flushEvents(w http.ResponseWriter, text *bytes.Buffer) error {
	response := http.NewResponseController(w)
	if err := response.SetWriteDeadline(time.Now().Add(streamPatience)); err != nil {
		return err
	}
	if _, err := text.WriteTo(w); err != nil {
		return err
	}
	return response.Flush()
}
