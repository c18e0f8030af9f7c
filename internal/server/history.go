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
	defaultMoves = 100
	maxMoves     = 1_000_000 // all that a node remembers
)

// historyHandler makes a handler of a function that asks the history. Some may be asked at a time: an answer can be long.
func (s *server) historyHandler(handle func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
		defer cancel()
		if s.History == nil {
			s.writeError(w, errNoHistory)
			return
		}
		if err := acquireSlot(ctx, s.historySlots); err != nil {
			s.writeError(w, err)
			return
		}
		defer func() { <-s.historySlots }()
		s.jsonHandler(handle)(w, r.WithContext(ctx))
	}
}

// getHistory tells what has happened. Other nodes ask for all of it, once it goes up to a revision.
func (s *server) getHistory(r *http.Request) (any, error) {
	q, err := parseQuery(r, "since", "until", "resource", "node", "moves", "at")
	if err != nil {
		return nil, err
	}
	filter := history.Query{Resource: q.Get("resource"), Node: q.Get("node")}
	filter.Since, err = Moment("since", q.Get("since"))
	if err != nil {
		return nil, err
	}
	filter.Until, err = Moment("until", q.Get("until"))
	if err != nil {
		return nil, err
	}
	filter.Moves, err = Number("moves", q.Get("moves"), defaultMoves, 0, maxMoves)
	if err != nil {
		return nil, err
	}
	if text := q.Get("at"); text != "" {
		rev, err := parseRevision("at", text)
		if err != nil {
			return nil, err
		}
		if !s.History.Reach(r.Context(), rev) {
			return nil, httpError{http.StatusServiceUnavailable, "this node has not come to revision " + text + " yet; ask another"}
		}
	}
	if result := s.History.Tell(filter); result != nil {
		return historyResponse{result, s.staleness()}, nil
	}
	if stale := s.staleness(); stale != nil {
		return nil, stale
	}
	return nil, errNoHistory
}

type historyResponse struct {
	*history.Told
	Stale *cluster.Stale `json:"stale,omitempty"`
}

var errNoHistory = httpError{http.StatusServiceUnavailable, "this node has just started, and asks the others what was before; ask another, or again in a moment"}

// History asks a node for its history. What that says is wrong is an error of its own words.
func (c *Caller) History(ctx context.Context, node cluster.Node, query url.Values) (*history.Told, error) {
	result := &history.Told{}
	return result, c.Read(ctx, node, "/v1/history?"+query.Encode(), "", result)
}

// HistoryEntry asks for one entry with all its moves.
func (c *Caller) HistoryEntry(ctx context.Context, node cluster.Node, id string) (*history.Entry, error) {
	whole := &history.Entry{}
	for {
		page := &history.Entry{}
		if err := c.Read(ctx, node, fmt.Sprintf("/v1/history/%s?after=%d&limit=%d", url.PathEscape(id), len(whole.Moves), maxPageSize), "", page); err != nil {
			return nil, err
		}
		page.Moves = append(whole.Moves, page.Moves...)
		if whole = page; len(whole.Moves) >= whole.Count || len(whole.Moves)%maxPageSize != 0 {
			return whole, nil
		}
	}
}

// WholeHistory asks for all that a node remembers, once it has seen a revision.
func (c *Caller) WholeHistory(ctx context.Context, node cluster.Node, rev int64) (*history.Told, error) {
	return c.History(ctx, node, url.Values{"moves": {strconv.Itoa(maxMoves)}, "at": {strconv.FormatInt(rev, 10)}})
}

func (s *server) getHistoryEntry(r *http.Request) (any, error) {
	q, err := parseQuery(r, "after", "limit")
	if err != nil {
		return nil, err
	}
	id, err := parseRevision("the id", r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	after, err := Number("after", q.Get("after"), 0, 0, maxMoves)
	if err != nil {
		return nil, err
	}
	limit, err := Number("limit", q.Get("limit"), maxPageSize, 1, maxPageSize)
	if err != nil {
		return nil, err
	}
	if entry, found := s.History.Entry(id, after, limit); found {
		return entry, nil
	}
	return nil, httpError{http.StatusNotFound, "nothing with the id " + r.PathValue("id") + " is remembered here; GET /v1/history lists what is"}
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
func Number(name, text string, fallback, lowest, highest int) (int, error) {
	if text == "" {
		return fallback, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < lowest || n > highest {
		return 0, badRequest("%s is %q; it must be a number from %d to %d", name, text, lowest, highest)
	}
	return n, nil
}

func parseRevision(name, text string) (int64, error) {
	rev, err := strconv.ParseInt(text, 10, 64)
	if err != nil || rev < 0 {
		return 0, badRequest("%s is %q; it must be a revision of etcd, such as 48213", name, text)
	}
	return rev, nil
}

const (
	// maxStreams is how many follow the changes at a time.
	maxStreams = 200
	// streamFlushInterval is the least time between two messages: what changes twice in between is told once.
	streamFlushInterval = 250 * time.Millisecond
	// heartbeatInterval is how often something is sent, so that readers notice silence.
	heartbeatInterval = 5 * time.Second
	// streamWriteTimeout is how long a reader may take for what was sent before it is cut off.
	streamWriteTimeout = 10 * time.Second
	// loopPollInterval is how long to wait for the loop to reach the revision of the history: both are told together.
	loopPollInterval = 25 * time.Millisecond
	// maxFindKeys is how many resources one question to the loop may name: the loop does nothing else meanwhile.
	maxFindKeys = 500
)

// changeStream is one who follows the changes.
type changeStream struct {
	*server
	w         http.ResponseWriter
	buffer    bytes.Buffer   // to be sent
	sentAt    time.Time      // when something was last sent
	lastStale *cluster.Stale // as it was then
}

// serveChanges streams what changes. Every reader gets, at its own pace, the state as it is by then. Nobody waits for slow
// readers: the last changes are kept anyway, and who falls too far behind has to begin anew.
func (s *server) serveChanges(w http.ResponseWriter, r *http.Request) {
	q, err := parseQuery(r, "after")
	if err == nil && s.History == nil {
		err = errNoHistory
	}
	after := q.Get("after")
	if last := r.Header.Get("Last-Event-ID"); last != "" {
		after = last // a browser that reconnects sends it, and the old address
	}
	rev := int64(0)
	if err == nil && after != "" {
		rev, err = parseRevision("after", after)
	}
	if err != nil {
		s.writeError(w, err)
		return
	}
	select {
	case s.streamSlots <- struct{}{}:
		defer func() { <-s.streamSlots }()
	default:
		w.Header().Set("Retry-After", "1")
		s.writeError(w, httpError{http.StatusTooManyRequests, fmt.Sprintf("%d others follow the changes here; ask another node", maxStreams)})
		return
	}
	setStreamHeaders(w)
	ctx, cancel := untilClosing(r.Context())
	defer cancel()
	_ = (&changeStream{server: s, w: w}).run(ctx, after != "", rev) // who is gone, or cut off, comes again by itself
}

// run tells of changes until ctx ends or the reader doesn't take them.
func (s *changeStream) run(ctx context.Context, resumed bool, after int64) error {
	at, known := s.History.Since(after)
	if !resumed {
		now, _, _ := s.History.Changes(at)
		at, known = now.Next, true
	}
	staleCheck := time.NewTicker(time.Second) // at whether the view is stale
	defer staleCheck.Stop()
	for {
		changes, all, more := s.History.Changes(at)
		stale := s.staleness()
		if !known || !all || s.lastStale != nil && stale == nil {
			s.addEvent("reset", struct{}{})
		} else if err := s.addCurrentState(ctx, changes.Nodes, changes.Resources, changes.Rev); err != nil {
			return err
		} else {
			for _, entry := range changes.Entries {
				s.addEvent("history", entry)
			}
		}
		if stale != nil && (s.lastStale == nil || *stale != *s.lastStale) {
			s.addEvent("stale", stale)
		}
		s.lastStale = stale
		if s.buffer.Len() > 0 || time.Since(s.sentAt) > heartbeatInterval-time.Second {
			if err := s.flushAt(changes.Whole); err != nil {
				return err
			}
		}
		at, known = changes.Next, true
		if err := times.Pause(ctx, streamFlushInterval); err != nil {
			return err
		}
		select {
		case <-more:
		case <-staleCheck.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// addEvent adds an event to what is to be sent.
func (s *changeStream) addEvent(name string, data any) { appendEvent(&s.buffer, name, data) }

// flushAt ends what is sent together: with the revision from which to go on, since all before it has been told.
func (s *changeStream) flushAt(rev int64) error {
	fmt.Fprintf(&s.buffer, "id: %d\n", rev)
	s.addEvent("now", struct {
		Time  time.Time      `json:"time"`
		Rev   int64          `json:"revision,string"`
		Stale *cluster.Stale `json:"stale,omitempty"`
	}{time.Now().UTC(), rev, s.lastStale})
	s.sentAt = time.Now()
	return flushEvents(s.w, &s.buffer)
}

// addCurrentState tells how nodes and resources are, as of a revision or later.
func (s *changeStream) addCurrentState(ctx context.Context, nodes []string, resources []cluster.Key, rev int64) error {
	if len(nodes) > 0 {
		info, err := s.fetchClusterInfo(ctx)
		for err == nil && info.Rev < rev {
			if err = times.Pause(ctx, loopPollInterval); err == nil {
				info, err = s.fetchClusterInfo(ctx)
			}
		}
		if err != nil {
			return err
		}
		for _, id := range nodes {
			at := slices.IndexFunc(info.Nodes, func(n cluster.NodeInfo) bool { return n.ID == id && control.IsLive(n) })
			if at < 0 {
				s.addEvent("node", map[string]string{"id": id, "state": "gone"})
			} else {
				s.addEvent("node", info.Nodes[at])
			}
		}
	}
	for keys := range slices.Chunk(resources, maxFindKeys) {
		found, err := s.findAtRevision(ctx, keys, rev)
		if err != nil {
			return err
		}
		reports, err := s.Control.Reports(ctx, found...)
		if err != nil && s.staleness() == nil {
			return err
		}
		exists := map[cluster.Key]bool{}
		for _, r := range reports {
			exists[r.Key] = r.SpecRev != 0
			if exists[r.Key] {
				s.addEvent("resource", s.newBoardResource(r))
			}
		}
		for _, key := range keys {
			if !exists[key] {
				s.addEvent("resource", boardResource{Resource: key.String(), Removed: true})
			}
		}
	}
	return nil
}

// findAtRevision asks the loop for resources, once it has come as far as the history.
func (s *changeStream) findAtRevision(ctx context.Context, keys []cluster.Key, rev int64) ([]cluster.ResourceInfo, error) {
	for {
		if err := s.acquireLoopSlot(ctx); err != nil {
			return nil, err
		}
		found, seen, err := s.Cluster.Find(ctx, keys)
		s.releaseLoopSlot()
		if err != nil || seen >= rev {
			return found, err
		}
		if err := times.Pause(ctx, loopPollInterval); err != nil {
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
	if err := response.SetWriteDeadline(time.Now().Add(streamWriteTimeout)); err != nil {
		return err
	}
	if _, err := text.WriteTo(w); err != nil {
		return err
	}
	return response.Flush()
}
