package server

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/board"
	"github.com/drm-cluster/drm/internal/page"
)

const (
	// boardMost is how many resources are told of one by one. Of more, only those that somebody may have to look after.
	boardMost = 100_000
	// boardIll is how many those are at most.
	boardIll = 1000
	// maxBoards is how many boards are put together at a time: each lists all claims.
	maxBoards    = 2
	boardTimeout = 20 * time.Second
)

// boardAnswer is all resources in short form, or how many there are. The stream of changes goes on from its revision.
type boardAnswer struct {
	Rev       int64            `json:"revision,string"`
	Stale     *cluster.Stale   `json:"stale,omitempty"`
	Matches   int              `json:"matches"` // how many resources there are, or were found
	Resources []board.Resource `json:"resources"`
	Counts    []board.Count    `json:"counts,omitempty"` // of all, when there are too many to name each

	Environment *page.Environment `json:"environment,omitempty"`

	of cluster.ClusterInfo
}

// board tells who holds what, of all resources at once. Its answer is for programs, so it isn't indented.
func (s *server) board(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), boardTimeout)
	defer cancel()
	select {
	case s.boards <- struct{}{}:
		defer func() { <-s.boards }()
	case <-ctx.Done():
		s.refuse(w, problem{http.StatusServiceUnavailable, "others ask for the board here too; try again in a moment, or ask another node"})
		return
	}
	q, err := query(r, "q")
	var answer *boardAnswer
	if err == nil {
		answer, err = s.drawBoard(ctx, boardMost, q.Get("q"))
	}
	if err != nil {
		s.refuse(w, err)
		return
	}
	s.write(w, http.StatusOK, answer, "")
}

// drawBoard puts the board together, of all resources or of those that a search finds. Of more than most it tells of
// few.
func (s *server) drawBoard(ctx context.Context, most int, sought string) (*boardAnswer, error) {
	// What changes while it is put together comes again with the stream, since that goes on from here.
	before, err := s.info(ctx)
	if err != nil {
		return nil, err
	}
	answer := &boardAnswer{Rev: before.Rev, Stale: before.Stale, Resources: []board.Resource{}, of: before}
	if s.Environment.Name != "" {
		answer.Environment = &s.Environment
	}
	wrote, err := s.written(ctx, s.Cluster.List, before.Resources <= most)
	if err != nil {
		return nil, err
	}
	search := board.NewSearch(sought, before.Nodes)
	counts := map[board.Count]int{}
	for after, more := (cluster.Key{}), true; more; {
		few, err := s.some(ctx, after)
		if err != nil {
			return nil, err
		}
		for _, info := range few {
			resource := s.outlineOf(info, wrote)
			if !search.Finds(&resource) {
				continue
			}
			answer.Matches++
			needy := sought != "" || resource.Error != "" || resource.Reason != "" && resource.Reason != cluster.UnheldPaused
			if before.Resources <= most || needy && len(answer.Resources) < boardIll {
				answer.Resources = append(answer.Resources, resource)
			}
			if before.Resources > most {
				counts[resource.Counted()]++
			}
		}
		if more = len(few) == pageMost; more {
			after = few[pageMost-1].Key
		}
	}
	for c, n := range counts {
		c.Count = n
		answer.Counts = append(answer.Counts, c)
	}
	slices.SortFunc(answer.Counts, func(a, b board.Count) int {
		return cmp.Or(cmp.Compare(a.Holder, b.Holder), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.State, b.State))
	})
	return answer, nil
}

// info asks the loop for the cluster.
func (s *server) info(ctx context.Context) (cluster.ClusterInfo, error) {
	if err := s.enter(ctx); err != nil {
		return cluster.ClusterInfo{}, err
	}
	defer s.leave()
	return s.Cluster.Info(ctx)
}

// some asks the loop for the resources after one.
func (s *server) some(ctx context.Context, after cluster.Key) ([]cluster.ResourceInfo, error) {
	if err := s.enter(ctx); err != nil {
		return nil, err
	}
	defer s.leave()
	return s.Cluster.Resources(ctx, "", after, pageMost)
}

// written reads what holders have written: how resources came to them, if claims is true, and how they fare. While the
// view is stale there is nothing, and the states of resources are unknown.
func (s *server) written(ctx context.Context, list board.List, claims bool) (*board.Written, error) {
	if list == nil || s.stale() != nil {
		return &board.Written{}, nil
	}
	return board.Read(ctx, list, "", claims)
}

// outlineOf tells of a resource what the view has of it and what was written. A claim that the view hasn't got yet
// comes with the stream.
func (s *server) outlineOf(info cluster.ResourceInfo, wrote *board.Written) board.Resource {
	status := wrote.Status(info.Key)
	if info.State == stateHeld && (status == nil || !status.Of(info)) {
		info.State = stateRunning
	}
	resource := board.Of(info, wrote.Claim(info), status)
	if s.History != nil && resource.Gap > 0 {
		if gap, said := s.History.Gap(info.Key); said {
			resource.Gap = gap.Milliseconds()
		}
	}
	return resource
}
