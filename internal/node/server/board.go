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
	"github.com/drm-cluster/drm/internal/node/page"
)

const (
	// maxBoardResources is the largest number of resources that the board lists in full. Above it, the board has counts
	// and lists only resources that need attention or match a search.
	maxBoardResources = 100_000
	// maxBoardHighlights limits the resources that are listed in that case.
	maxBoardHighlights = 1000
	// maxBoards limits the boards that are built concurrently, because each lists all claims.
	maxBoards    = 2
	boardTimeout = 20 * time.Second
)

// boardResponse is the response of GET /v1/board: a summary of all resources, or their counts. A client continues with
// the change stream from Rev.
type boardResponse struct {
	Rev       int64           `json:"revision,string"`
	Stale     *cluster.Stale  `json:"stale,omitempty"`
	Alarm     string          `json:"alarm,omitempty"`
	Matches   int             `json:"matches"` // number of resources that match the search, or of all
	Resources []boardResource `json:"resources"`
	Counts    []boardCount    `json:"counts,omitempty"` // set when there are too many resources to list
	Warnings  []string        `json:"warnings,omitempty"`

	Environment *page.Environment `json:"environment,omitempty"`

	cluster cluster.ClusterInfo
}

// serveBoard handles GET /v1/board. The response is meant for programs, so it isn't indented.
func (s *server) serveBoard(w http.ResponseWriter, r *http.Request) {
	q, err := parseQuery(r, "q")
	var response *boardResponse
	if err == nil {
		response, err = s.buildBoard(r.Context(), s.controlFor(r), maxBoardResources, q.Get("q"))
	}
	if err != nil {
		s.writeError(w, err)
		return
	}
	s.writeFormattedJSON(w, http.StatusOK, response, func(compact []byte) []byte { return compact })
}

// buildBoard builds the board of the resources that match searchText, or of all if it is empty. If the cluster has more
// than limit resources, it returns counts and at most maxBoardHighlights resources.
func (s *server) buildBoard(ctx context.Context, reporter *control.Client, limit int, searchText string) (*boardResponse, error) {
	// The change stream resumes from this revision, so it repeats any change made while the board is built.
	before, err := s.fetchClusterInfo(ctx)
	if err != nil {
		return nil, err
	}
	board := &boardResponse{Rev: before.Rev, Stale: before.Stale, Alarm: s.Control.Alarm(), Resources: []boardResource{}, cluster: before}
	if s.Environment.Name != "" {
		board.Environment = &s.Environment
	}
	records, err := s.Control.ListRecords(ctx, "", before.Resources <= limit)
	if err != nil {
		// The outage may have begun during the read. A client reloads a stale board when the outage is over.
		board.Stale = cmp.Or(s.staleness(), board.Stale)
		if board.Stale == nil && !errors.Is(err, errors.ErrUnsupported) {
			return nil, err
		}
		records = nil
	}
	search := control.NewSearch(searchText, before.Nodes)
	counts := map[boardCount]int{}
	err = s.visitResources(ctx, func(info cluster.ResourceInfo) {
		report := reporter.Report(info, records)
		if !search.Match(&report) {
			return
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
	})
	if err != nil {
		return nil, err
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

// fetchClusterInfo queries the loop for the cluster's state, within the limit of concurrent queries.
func (s *server) fetchClusterInfo(ctx context.Context) (cluster.ClusterInfo, error) {
	if err := s.acquireLoopSlot(ctx); err != nil {
		return cluster.ClusterInfo{}, err
	}
	defer s.releaseLoopSlot()
	return s.Cluster.Info(ctx)
}

// visitResources calls visit for each resource in the node's view, in key order.
func (s *server) visitResources(ctx context.Context, visit func(cluster.ResourceInfo)) error {
	for after := (cluster.Key{}); ; {
		batch, err := s.fetchResourcePage(ctx, after)
		for _, info := range batch {
			visit(info)
		}
		if err != nil || len(batch) < maxPageSize {
			return err
		}
		after = batch[maxPageSize-1].Key
	}
}

// fetchResourcePage queries the loop for up to maxPageSize resources after the key after.
func (s *server) fetchResourcePage(ctx context.Context, after cluster.Key) ([]cluster.ResourceInfo, error) {
	if err := s.acquireLoopSlot(ctx); err != nil {
		return nil, err
	}
	defer s.releaseLoopSlot()
	return s.Cluster.Resources(ctx, "", after, maxPageSize)
}

// boardResource is the summary of a resource on the board and in the change stream. Unknown and default values are
// omitted.
type boardResource struct {
	Resource      string        `json:"resource"` // KIND/ID
	Holder        string        `json:"holder,omitempty"`
	Phase         control.Phase `json:"phase,omitempty"`
	State         string        `json:"state,omitempty"`
	RecordedState string        `json:"recorded_state,omitempty"` // for the web page's search
	// when its holder got it, or when it was first seen unassigned
	Since      time.Time `json:"since,omitzero"`
	From       string    `json:"from,omitempty"`               // the previous holder
	Gap        int64     `json:"gap_ms,omitempty"`             // downtime before the current holder ran it
	GapUnknown bool      `json:"gap_unknown,omitempty"`        // there was a gap, and its length is unknown
	GapIsBound bool      `json:"gap_is_upper_bound,omitempty"` // the previous holder has not handed it off
	Weight     int64     `json:"weight,omitempty"`             // omitted if 1
	Error      string    `json:"error,omitempty"`              // set while it is failing
	Troubled   time.Time `json:"error_since,omitzero"`         // when it began to fail
	Reason     string    `json:"reason,omitempty"`             // why it is unassigned: one of cluster's Unheld constants
	Detail     string    `json:"detail,omitempty"`             // Reason as a sentence, or why the phase is unknown
	Epoch      int64     `json:"epoch,omitempty,string"`       // the epoch of its claim
	Removed    bool      `json:"removed,omitempty"`            // only in the stream
}

// boardCount is the number of resources that have the same values in the other fields.
type boardCount struct {
	Holder  string        `json:"holder,omitempty"`
	Kind    string        `json:"kind"`
	State   string        `json:"state"`
	Phase   control.Phase `json:"phase"`
	Reason  string        `json:"reason,omitempty"`
	Failing bool          `json:"ill,omitempty"` // the resources have an error
	Count   int           `json:"count"`
}

// newBoardResource summarizes r. It prefers the gap in the history, which includes the time to connect, to that in the
// claim.
func (s *server) newBoardResource(r control.Resource) boardResource {
	short := boardResource{
		Resource: r.Key.String(), Holder: r.Holder, Phase: r.Phase, State: r.RunningState(), RecordedState: r.RecordedState,
		Since: r.Since, From: r.From, Error: control.AbridgeAlarm(r.Error), Epoch: r.Epoch,
	}
	if r.Weight != 1 {
		short.Weight = r.Weight
	}
	switch p := r.Pending; {
	case p != nil:
		short.Since, short.Reason, short.Detail = p.Since, p.Reason, control.AbridgeAlarm(p.Detail)
	case r.Phase == control.Troubled:
		short.Troubled = cmp.Or(r.ErrorSince, time.Now())
	case r.Phase == control.Unknown && s.Control.Alarm() != "":
		short.Detail, short.Error = short.Error, ""
	}
	if r.Claim != nil {
		short.GapUnknown = r.Claim.GapUnknown
		if gap := time.Duration(r.Claim.Gap); gap > 0 {
			short.Gap, short.GapIsBound = max(1, gap.Round(time.Millisecond).Milliseconds()), r.Claim.Cause == cluster.CauseTakeover
		}
	}
	if s.History != nil && short.Gap > 0 {
		if gap, known := s.History.Gap(r.Key); known {
			short.Gap = gap.Milliseconds()
		}
	}
	return short
}

// maxWebPageResources is the largest number of resources that the initial HTML lists in full. The web page's script
// then loads all.
const maxWebPageResources = 500

// signInParam is the query parameter with which the web page makes the browser prompt for a token.
//
// The token is the password of HTTP Basic authentication, so scripts never see or store it. The browser adds it to the
// page's requests, including the change stream. The browser also adds it to requests from other origins, which is
// harmless: they can't read the responses, and http.CrossOriginProtection rejects their writes.
const signInParam = "sign-in"

// serveWebPage renders the web page, or handles the sign-in redirect.
func (s *server) serveWebPage(w http.ResponseWriter, r *http.Request) {
	client, _ := s.Access.authenticate(r) // the request is already authorized
	if r.URL.Query().Has(signInParam) {
		if client.name == anonymousName && s.Access.RequiresAuthentication() {
			s.refuse(w, r, httpError{http.StatusUnauthorized, errNoCredentials.Error()})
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
		Node: s.Node, Environment: s.Environment, May: client.permissions.String(), Known: client.name != anonymousName || !s.Access.RequiresAuthentication(), Dev: s.Dev,
		StateWords: strings.Join(control.StateWords(), " "), MayTail: mayTail, Alarm: s.Control.Alarm(),
	}
	if client.name != anonymousName {
		v.User, v.HasToken = client.name, requestToken(r) != ""
	}
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	if board, err := s.buildBoard(ctx, s.controlFor(r), maxWebPageResources, ""); err != nil {
		v.Error = err.Error()
	} else {
		v.Stale, v.Nodes, v.Total = board.Stale, board.cluster.Nodes, board.cluster.Resources
		for _, r := range board.Resources {
			v.Resources = append(v.Resources, page.Row{Resource: r.Resource, Phase: string(r.Phase), State: r.State, Holder: r.Holder, Reason: cmp.Or(r.Error, r.Detail)})
		}
	}
	if v.Error == "" && v.Stale == nil {
		s.addTroubledSchedules(ctx, &v)
	}
	s.logResponseError(page.Write(w, v))
}

// addTroubledSchedules sets v.Schedules, or v.SchedulesError.
func (s *server) addTroubledSchedules(ctx context.Context, v *page.View) {
	schedules, err := s.Control.Schedules(ctx)
	if err != nil {
		v.SchedulesError = err.Error()
	}
	for _, schedule := range schedules {
		if schedule.Phase == control.Troubled {
			v.Schedules = append(v.Schedules, page.Row{Resource: "schedule/" + schedule.Name, Reason: schedule.Reason})
		}
	}
}

// logResponseError logs err, if any, when it is too late to report it to the client.
func (s *server) logResponseError(err error) {
	if err != nil {
		s.Log.Warn("http request failed", "err", err)
	}
}
