package server

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/crashloop"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/history"
)

const (
	defaultMoves = 100
	maxMoves     = 1_000_000 // more than a node retains
)

// historyHandler is jsonHandler for a function that queries the history. It limits concurrent requests, because a
// response can be large.
func (s *server) historyHandler(handle func(*http.Request) (any, error)) http.HandlerFunc {
	return s.queueHandler(s.historySlots, queryTimeout, s.jsonHandler(func(r *http.Request) (any, error) {
		if err := s.checkHistory(); err != nil {
			return nil, err
		}
		return handle(r)
	}))
}

// checkHistory returns an error if the node has no history, and so no stream of changes. The web page then polls.
func (s *server) checkHistory() error {
	switch {
	case !s.HasHandlers():
		return httpError{http.StatusServiceUnavailable, "this process has no handlers, so it doesn't follow the cluster's changes; try a node that runs resources"}
	case s.History == nil:
		return errNoHistory
	}
	return nil
}

// getHistory handles GET /v1/history. With ?at=, which a starting node uses to copy the history, it waits until the
// history has reached that revision.
func (s *server) getHistory(r *http.Request) (any, error) {
	q, err := parseQuery(r, "since", "until", "resource", "node", "moves", "at")
	if err != nil {
		return nil, err
	}
	filter := history.Query{Resource: q.Get("resource"), Node: q.Get("node")}
	filter.Since, err = ParseTimeParam("since", q.Get("since"))
	if err != nil {
		return nil, err
	}
	filter.Until, err = ParseTimeParam("until", q.Get("until"))
	if err != nil {
		return nil, err
	}
	filter.Moves, err = ParseIntParam("moves", q.Get("moves"), defaultMoves, 0, maxMoves)
	if err != nil {
		return nil, err
	}
	if text := q.Get("at"); text != "" {
		rev, err := parseRevision("at", text)
		if err != nil {
			return nil, err
		}
		ctx, cancel := s.untilClosing(r.Context())
		defer cancel()
		if !s.History.WaitForRevision(ctx, rev) {
			return nil, httpError{http.StatusServiceUnavailable, "this node has not reached revision " + text + " yet; try another node"}
		}
	}
	if result := s.History.Query(filter); result != nil {
		return historyResponse{result, s.staleness()}, nil
	}
	if stale := s.staleness(); stale != nil {
		return nil, stale
	}
	return nil, errNoHistory
}

type historyResponse struct {
	*history.Result
	Stale *cluster.Stale `json:"stale,omitempty"`
}

var errNoHistory = httpError{http.StatusServiceUnavailable, "this node has just started and is fetching the history from other nodes; try again in a moment, or try another node"}

// History fetches a node's history. An error response of the node is returned as a *Refusal.
func (c *Caller) History(ctx context.Context, node cluster.Node, query url.Values) (*history.Result, error) {
	result := &history.Result{}
	return result, c.Read(ctx, node, "/v1/history?"+query.Encode(), "", result)
}

// ReadCrashHistory queries the nodes concurrently, and returns the part of the longest history that decides about crash
// loops, without its moves. Began is zero if no node responds.
func ReadCrashHistory(ctx context.Context, c *Caller, nodes []cluster.Node) *history.Result {
	histories := make([]*history.Result, len(nodes))
	CallEach(ctx, nodes, func(ctx context.Context, i int, n cluster.Node) {
		if h, err := c.History(ctx, n, url.Values{"since": {crashloop.Lookback.String()}, "moves": {"0"}}); err == nil {
			histories[i] = h
		}
	})
	longest := &history.Result{}
	for _, h := range histories {
		if h != nil && (longest.Began.IsZero() || h.Began.Before(longest.Began)) {
			longest = h
		}
	}
	return longest
}

// HistoryEntry fetches one history entry with all its moves, page by page.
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

// WholeHistory fetches a node's complete history, once it has reached rev.
func (c *Caller) WholeHistory(ctx context.Context, node cluster.Node, rev int64) (*history.Result, error) {
	return c.History(ctx, node, url.Values{"moves": {strconv.Itoa(maxMoves)}, "at": {strconv.FormatInt(rev, 10)}})
}

// getHistoryEntry handles GET /v1/history/{id}.
func (s *server) getHistoryEntry(r *http.Request) (any, error) {
	q, err := parseQuery(r, "after", "limit")
	if err != nil {
		return nil, err
	}
	id, err := parseRevision("the id", r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	after, err := ParseIntParam("after", q.Get("after"), 0, 0, maxMoves)
	if err != nil {
		return nil, err
	}
	limit, err := ParseLimitParam(q, maxPageSize, maxPageSize)
	if err != nil {
		return nil, err
	}
	if entry, found := s.History.Entry(id, after, limit); found {
		return entry, nil
	}
	return nil, httpError{http.StatusNotFound, "no history entry with the id " + r.PathValue("id") + " is retained on this node; GET /v1/history lists the entries"}
}

// ParseTimeParam parses the parameter name as a time or an age such as 10m. It returns the zero time for an empty text,
// and a 400 error for an invalid one.
func ParseTimeParam(name, text string) (time.Time, error) {
	at, ok := times.Parse(text)
	if !ok && text != "" {
		return at, badRequest("%s is %q; write how long ago (10m, 2d) or a time (2026-11-24T08:00:00Z)", name, text)
	}
	return at, nil
}

// ParseLimitParam parses the parameter limit, which takes the values of the flag --limit, and lowers it to highest. It
// returns fallback if the parameter is empty, and a 400 error if it is invalid.
func ParseLimitParam(q url.Values, fallback, highest int) (int, error) {
	text := q.Get("limit")
	if text == "" {
		return fallback, nil
	}
	n, err := control.ParseLimit(text)
	if err != nil {
		return 0, badRequest("limit is %q; %v", text, err)
	}
	return min(n, highest), nil
}

// ParseIntParam parses the parameter name as an integer from lowest to highest. It returns fallback for an empty text,
// and a 400 error for an invalid one.
func ParseIntParam(name, text string, fallback, lowest, highest int) (int, error) {
	if text == "" {
		return fallback, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < lowest || n > highest {
		return 0, badRequest("%s is %q; it must be a number from %d to %d", name, text, lowest, highest)
	}
	return n, nil
}

// parseRevision parses the parameter name as an etcd revision. It returns a 400 error for an invalid text.
func parseRevision(name, text string) (int64, error) {
	rev, err := strconv.ParseInt(text, 10, 64)
	if err != nil || rev < 0 {
		return 0, badRequest("%s is %q; it must be a revision of etcd, such as 48213", name, text)
	}
	return rev, nil
}

const (
	// maxStreams is the maximum number of concurrent change streams.
	maxStreams = 200
	// streamFlushInterval is the minimum time between two flushes. Changes of one object within it are coalesced.
	streamFlushInterval = 250 * time.Millisecond
	// heartbeatInterval is the longest time for which a stream sends nothing, so that clients can detect a dead
	// connection.
	heartbeatInterval = 5 * time.Second
	// streamWriteTimeout is how long a client may take to read a flush before it is disconnected.
	streamWriteTimeout = 10 * time.Second
	// loopPollInterval is the interval at which a stream polls until the loop has reached the history's revision,
	// because their data is sent together.
	loopPollInterval = 25 * time.Millisecond
	// maxFindKeys limits the resources in one query, because the loop is blocked while it serves the query.
	maxFindKeys = 500
)

// changeStream is one client's stream of GET /v1/changes.
type changeStream struct {
	*server
	w         http.ResponseWriter
	request   *http.Request
	buffer    bytes.Buffer   // events that are not flushed yet
	sentAt    time.Time      // time of the last flush
	lastStale *cluster.Stale // the staleness last reported to the client
	alarm     alarmScan
}

// serveChanges handles GET /v1/changes. Each client receives, at its own pace, the current state of the objects that
// have changed. Slow clients block nothing: the history retains recent changes anyway, and a client that falls too far
// behind gets a reset event.
func (s *server) serveChanges(w http.ResponseWriter, r *http.Request) {
	q, err := parseQuery(r, "after")
	if err == nil {
		err = s.checkHistory()
	}
	after := q.Get("after")
	if last := r.Header.Get("Last-Event-ID"); last != "" {
		after = last // a reconnecting browser sends this header with the original URL
	}
	rev := int64(0)
	if err == nil && after != "" {
		rev, err = parseRevision("after", after)
	}
	if err != nil {
		s.writeError(w, err)
		return
	}
	setStreamHeaders(w)
	_ = (&changeStream{server: s, w: w, request: r, alarm: alarmScan{name: s.Control.Alarm()}}).run(r.Context(), after != "", rev) // a disconnected client reconnects by itself
}

// run sends changes until ctx ends or a write fails. If resumed is set it starts after the revision after, and
// otherwise at the current one.
func (s *changeStream) run(ctx context.Context, resumed bool, after int64) error {
	at, known := s.History.Since(after)
	if !resumed {
		now, _, _ := s.History.Changes(at)
		at, known = now.Next, true
	}
	staleCheck := time.NewTicker(time.Second) // polls whether the view is stale
	defer staleCheck.Stop()
	for {
		changes, all, more := s.History.Changes(at)
		recovered := s.lastStale != nil && s.staleness() == nil
		if recovered {
			s.lastStale = nil
		}
		if alarm := s.Control.Alarm(); alarm != s.alarm.name || !known || !all || recovered {
			s.addEvent("reset", struct{}{})
			s.alarm = alarmScan{name: alarm}
		} else if unrecorded, err := s.findUnrecordedChanges(ctx); err != nil {
			return err
		} else if err := s.addCurrentState(ctx, changes.Nodes, append(unrecorded, changes.Resources...), changes.Rev); err != nil {
			return err
		} else {
			for _, entry := range changes.Entries {
				s.addEvent("history", entry)
			}
		}
		s.reportStaleness()
		if s.buffer.Len() > 0 || time.Since(s.sentAt) > heartbeatInterval-time.Second {
			if err := s.flushAt(changes.Whole); err != nil {
				return err
			}
		}
		at, known = changes.Next, true
		if err := times.Sleep(ctx, streamFlushInterval); err != nil {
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

// reportStaleness buffers an event if the view is stale and the client doesn't know that yet. A reset follows when the
// view is fresh again.
func (s *changeStream) reportStaleness() (isStale bool) {
	stale := s.staleness()
	if stale != nil && (s.lastStale == nil || *stale != *s.lastStale) {
		s.addEvent("stale", stale)
		s.lastStale = stale
	}
	return stale != nil
}

// addEvent buffers an event for the next flush.
func (s *changeStream) addEvent(name string, data any) { appendEvent(&s.buffer, name, data) }

// flushAt appends a "now" event and flushes the buffer. All changes up to rev have been sent, so the client can resume
// from there.
func (s *changeStream) flushAt(rev int64) error {
	fmt.Fprintf(&s.buffer, "id: %d\n", rev)
	s.addEvent("now", struct {
		Time  time.Time      `json:"time"`
		Rev   int64          `json:"revision,string"`
		Stale *cluster.Stale `json:"stale,omitempty"`
		Alarm string         `json:"alarm,omitempty"`
	}{time.Now().UTC(), rev, s.lastStale, s.alarm.name})
	s.sentAt = time.Now()
	return flushEvents(s.w, &s.buffer)
}

// addCurrentState buffers an event with the state of each of the nodes and resources, as of rev or later.
func (s *changeStream) addCurrentState(ctx context.Context, nodes []string, resources []cluster.Key, rev int64) error {
	if len(nodes) > 0 {
		info, err := s.fetchClusterInfo(ctx)
		for err == nil && info.Rev < rev {
			if err = times.Sleep(ctx, loopPollInterval); err == nil {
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
		reports, err := s.controlFor(s.request).Reports(ctx, found...)
		if err != nil && !s.reportStaleness() { // the phases are unknown, and only the reset after an outage corrects them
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

// findAtRevision queries the loop for resources, polling until its view has reached rev.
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
		if err := times.Sleep(ctx, loopPollInterval); err != nil {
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
	if err := scan.NewEncoder(text).Encode(data); err != nil { // Encode appends a newline
		panic(err) // strings, numbers and times always encode
	}
	text.WriteByte('\n')
}

// flushEvents sends and empties text. It fails if the client doesn't read within streamWriteTimeout.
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
