package server

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/page"
)

const (
	// maxBoardResources is how many resources are told of one by one. Of more, only those that somebody may have to look after.
	maxBoardResources = 100_000
	// maxBoardHighlights is how many those are at most.
	maxBoardHighlights = 1000
	// maxBoards is how many boards are put together at a time: each lists all claims.
	maxBoards    = 2
	boardTimeout = 20 * time.Second
)

// boardResponse is all resources in short form, or how many there are. The stream of changes goes on from its revision.
type boardResponse struct {
	Rev       int64           `json:"revision,string"`
	Stale     *cluster.Stale  `json:"stale,omitempty"`
	Matches   int             `json:"matches"` // how many resources there are, or were found
	Resources []boardResource `json:"resources"`
	Counts    []boardCount    `json:"counts,omitempty"` // of all, when there are too many to name each
	Warnings  []string        `json:"warnings,omitempty"`

	Environment *page.Environment `json:"environment,omitempty"`

	cluster cluster.ClusterInfo
}

// serveBoard tells who holds what, of all resources at once. Its answer is for programs, so it isn't indented.
func (s *server) serveBoard(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), boardTimeout)
	defer cancel()
	select {
	case s.boardSlots <- struct{}{}:
		defer func() { <-s.boardSlots }()
	case <-ctx.Done():
		s.writeError(w, httpError{http.StatusServiceUnavailable, "others ask for the board here too; try again in a moment, or ask another node"})
		return
	}
	q, err := parseQuery(r, "q")
	var response *boardResponse
	if err == nil {
		response, err = s.buildBoard(ctx, maxBoardResources, q.Get("q"))
	}
	if err != nil {
		s.writeError(w, err)
		return
	}
	s.writeJSONWithIndent(w, http.StatusOK, response, "")
}

// buildBoard puts the board together, of all resources or of those that a search finds. Of more than most it tells of
// few.
func (s *server) buildBoard(ctx context.Context, limit int, searchText string) (*boardResponse, error) {
	// What changes while it is put together comes again with the stream, since that goes on from here.
	before, err := s.fetchClusterInfo(ctx)
	if err != nil {
		return nil, err
	}
	board := &boardResponse{Rev: before.Rev, Stale: before.Stale, Resources: []boardResource{}, cluster: before}
	if s.Environment.Name != "" {
		board.Environment = &s.Environment
	}
	records, err := s.Control.ListRecords(ctx, "", before.Resources <= limit)
	if err != nil {
		if s.staleness() == nil && !errors.Is(err, errors.ErrUnsupported) {
			return nil, err
		}
		records = nil
	}
	search := control.NewSearch(searchText, before.Nodes)
	counts := map[boardCount]int{}
	for after, more := (cluster.Key{}), true; more; {
		batch, err := s.fetchResourcePage(ctx, after)
		if err != nil {
			return nil, err
		}
		for _, info := range batch {
			report := s.Control.Report(info, records)
			if !search.Match(&report) {
				continue
			}
			resource := s.newBoardResource(report)
			board.Matches++
			highlighted := searchText != "" || report.Phase == control.Troubled || report.Phase == control.Pending
			if before.Resources <= limit || highlighted && len(board.Resources) < maxBoardHighlights {
				board.Resources = append(board.Resources, resource)
			}
			if before.Resources > limit {
				counts[boardCount{resource.Holder, info.Kind, resource.State, resource.Phase, resource.Reason, resource.Error != "", 0}]++
			}
		}
		if more = len(batch) == maxPageSize; more {
			after = batch[maxPageSize-1].Key
		}
	}
	board.Warnings = search.Warnings()
	for c, n := range counts {
		c.Count = n
		board.Counts = append(board.Counts, c)
	}
	slices.SortFunc(board.Counts, func(a, b boardCount) int {
		return cmp.Or(cmp.Compare(a.Holder, b.Holder), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.State, b.State))
	})
	return board, nil
}

// fetchClusterInfo asks the loop for the cluster.
func (s *server) fetchClusterInfo(ctx context.Context) (cluster.ClusterInfo, error) {
	if err := s.acquireLoopSlot(ctx); err != nil {
		return cluster.ClusterInfo{}, err
	}
	defer s.releaseLoopSlot()
	return s.Cluster.Info(ctx)
}

// fetchResourcePage asks the loop for the resources after one.
func (s *server) fetchResourcePage(ctx context.Context, after cluster.Key) ([]cluster.ResourceInfo, error) {
	if err := s.acquireLoopSlot(ctx); err != nil {
		return nil, err
	}
	defer s.releaseLoopSlot()
	return s.Cluster.Resources(ctx, "", after, maxPageSize)
}

// boardResource is the short form of a resource, on the board and in the stream of changes. What is unknown or has its
// default is left out.
type boardResource struct {
	Resource      string        `json:"resource"` // KIND/ID
	Holder        string        `json:"holder,omitempty"`
	Phase         control.Phase `json:"phase,omitempty"`
	State         string        `json:"state,omitempty"`
	RecordedState string        `json:"recorded_state,omitempty"` // for the page's search
	Since         time.Time     `json:"since,omitzero"`           // when it came to its holder, or was first seen without one
	From          string        `json:"from,omitempty"`           // the node that held it before
	Gap           int64         `json:"gap_ms,omitempty"`         // for how long nobody had run it when it came here
	GapUnknown    bool          `json:"gap_unknown,omitempty"`    // there was a gap, and its length is unknown
	Weight        int64         `json:"weight,omitempty"`         // unless it is 1
	Error         string        `json:"error,omitempty"`          // while it is in trouble
	Troubled      time.Time     `json:"error_since,omitzero"`     // since when it has been
	Reason        string        `json:"reason,omitempty"`         // why nobody holds it: one of cluster's Unheld constants
	Detail        string        `json:"detail,omitempty"`         // the same as a sentence
	Epoch         int64         `json:"epoch,omitempty,string"`   // under which it is held
	Removed       bool          `json:"removed,omitempty"`        // only in the stream
}

// boardCount is how many resources are alike.
type boardCount struct {
	Holder string        `json:"holder,omitempty"`
	Kind   string        `json:"kind"`
	State  string        `json:"state"`
	Phase  control.Phase `json:"phase"`
	Reason string        `json:"reason,omitempty"`
	Ill    bool          `json:"ill,omitempty"` // they have an error
	Count  int           `json:"count"`
}

// newBoardResource returns the short form of a report.
func (s *server) newBoardResource(r control.Resource) boardResource {
	short := boardResource{
		Resource: r.Key.String(), Holder: r.Holder, Phase: r.Phase, State: r.RunningState(), RecordedState: r.RecordedState,
		Since: r.Since, From: r.From, Error: r.Error, Epoch: r.Epoch,
	}
	if r.Weight != 1 {
		short.Weight = r.Weight
	}
	if p := r.Pending; p != nil {
		short.Since, short.Reason, short.Detail = p.Since, p.Reason, p.Detail
	} else if r.Phase == control.Troubled {
		short.Troubled = r.Status.Since
	}
	if r.Claim != nil {
		short.GapUnknown = r.Claim.GapUnknown
		if gap := time.Duration(r.Claim.Gap); gap > 0 {
			short.Gap = max(1, gap.Round(time.Millisecond).Milliseconds())
		}
	}
	if s.History != nil && short.Gap > 0 {
		if gap, known := s.History.Gap(r.Key); known {
			short.Gap = gap.Milliseconds()
		}
	}
	return short
}

// maxPageResources is how many resources the page names before its script has asked for all.
const maxPageResources = 500

// signInParam is the query by which the page has the browser ask for a token.
//
// The token is the password of HTTP's own Basic authentication, so no script ever has it, nor is it kept where one
// could read it: the browser sends it along with what the page asks for, the stream of changes included. That it would
// send it along with what pages of others ask for as well does no harm: they can't read the answers, and what they
// would change is refused (http.CrossOriginProtection).
const signInParam = "sign-in"

// servePage answers a browser.
func (s *server) servePage(w http.ResponseWriter, r *http.Request) {
	client, _ := s.Access.authenticate(r) // it has been admitted
	if r.URL.Query().Has(signInParam) {
		if client.name == anonymousName && s.Access.Asks() {
			setAuthChallenge(w)
			s.writeError(w, httpError{http.StatusUnauthorized, errNoCredentials.Error()})
			return
		}
		w.Header().Set("Location", "./") // http.Redirect would make it absolute, which leaves a reverse proxy's sub-path
		w.WriteHeader(http.StatusSeeOther)
		return
	}
	mayTail := client.permissions&permOperate != 0 && !s.hidesMessages()
	if s.Access != nil && s.Access.ReadOnly {
		client.permissions &= permRead
	}
	v := page.View{
		Node: s.Node, Environment: s.Environment, May: client.permissions.String(), Known: client.name != anonymousName || !s.Access.Asks(), Dev: s.Dev,
		StateWords: strings.Join(control.StateWords(), " "), MayTail: mayTail,
	}
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	if board, err := s.buildBoard(ctx, maxPageResources, ""); err != nil {
		v.Error = err.Error()
	} else {
		v.Stale, v.Nodes, v.Total = board.Stale, board.cluster.Nodes, board.cluster.Resources
		for _, r := range board.Resources {
			v.Resources = append(v.Resources, page.Row{Resource: r.Resource, Phase: string(r.Phase), State: r.State, Holder: r.Holder, Reason: cmp.Or(r.Error, r.Detail)})
		}
	}
	s.logResponseError(page.Write(w, v))
}

// logResponseError notes what went wrong when there is nobody to tell.
func (s *server) logResponseError(err error) {
	if err != nil {
		s.Log.Warn("http request not answered", "err", err)
	}
}
