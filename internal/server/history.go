package server

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/cluster"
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
