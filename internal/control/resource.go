package control

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// Phase summarises a resource in one word. It is derived only from the store, so every interface and every node reports
// the same phase. The exception is an alarm, during which holders can't write: only the holder then knows the phase.
type Phase string

// The phases.
const (
	Pending  Phase = "pending"  // no live node holds it, or it waits for its turn to start or connect
	Paused   Phase = "paused"   // its spec pauses it, and it has stopped
	Running  Phase = "running"  // it is held, and no trouble is recorded
	Troubled Phase = "troubled" // it fails, or its spec is invalid
	Done     Phase = "done"     // its work is finished
	// Unknown stands in for the phase of a held resource while the store can't be read, or its holder can't write.
	Unknown Phase = "unknown"
)

// The values of State that don't come from a kind.
const (
	StateHeld      = "held"      // the holder has recorded nothing
	StateStarting  = "starting"  // the holder has not started the run, or its process, yet
	StateMalformed = "malformed" // the key can't be a resource

	statePending     = "pending"
	stateDone        = "done"
	stateQuarantined = "quarantined"
	stateInvalid     = "invalid"
)

// Resource is the report of one resource. Revisions are strings in JSON, because its readers round large numbers.
//
// State is the holder's own word if the holder has recorded one or is the node that reports, else held, pending or
// unknown. Holder is empty unless a live node holds the resource.
type Resource struct {
	cluster.ResourceInfo
	Phase   Phase     `json:"phase,omitempty"`
	SpecRev int64     `json:"spec_revision,string"`
	Epoch   int64     `json:"epoch,string,omitempty"`
	Since   time.Time `json:"since,omitzero"` // when the holder got the resource
	From    string    `json:"from,omitempty"` // the node that held it before

	Claim  *cluster.ClaimValue `json:"-"` // nil: there is none, or it was not read
	Status *Status             `json:"-"` // nil: there is none; it may be an earlier holder's

	// RecordedState is the word that the holder has stored, if any. Filters match it, because State differs by node.
	RecordedState string `json:"-"`
}

// Report joins the view of a resource with its records; nil records mean that they could not be read. This is the only
// place where a state or phase is decided.
func (c *Client) Report(info cluster.ResourceInfo, records *Records) Resource {
	r := Resource{ResourceInfo: info, Phase: Running, SpecRev: info.SpecRev}
	r.Error = c.appendLastLine(info.Error, info.LastLine)
	if records != nil {
		r.Status = c.withLastLine(records.statuses[info.Key])
	}
	if info.Pending != nil || info.Holder == "" {
		r.markUnheld(c.cfg.StoreError)
		return r
	}
	r.Epoch = info.Epoch
	if records != nil {
		if claim, ok := records.claims[info.Key]; ok && claim.epoch == info.Epoch {
			r.applyClaim(claim.ClaimValue)
		}
	}
	switch alarm := c.Alarm(); {
	case alarm != "" && !r.hasFinalStatus():
		if r.State == StateHeld && c.cfg.ReadOwn != nil {
			if own, held := c.cfg.ReadOwn(info); held {
				r.State, r.Error, r.ErrorSince = own.State, c.appendLastLine(own.Error, own.LastLine), own.ErrorSince
			}
		}
		r.applyAlarm(alarm)
	case records == nil:
		r.Phase = Unknown
	default:
		r.applyRecords(records.reports[info.Key])
	}
	return r
}

// appendLastLine returns the error text of a command with its last line, unless c hides that.
func (c *Client) appendLastLine(text, line string) string {
	if line == "" || c.cfg.HideLastLines {
		return text
	}
	return text + ": " + line
}

// hasFinalStatus reports whether Status stays true until the spec is put again.
func (r *Resource) hasFinalStatus() bool {
	return r.statusApplies() && r.Status.SpecRev == r.SpecRev &&
		(r.Status.State == stateDone || r.Status.State == stateQuarantined || r.Status.State == stateInvalid)
}

// applyAlarm sets the phase of a held resource while its holder can't write. The records may then lack a failure, or
// show one that has ended, so only the holder's own State and Error count.
func (r *Resource) applyAlarm(alarm string) {
	switch {
	case r.Error != "":
		r.Phase, r.RecordedState = Troubled, r.State
	case r.State == stateDone:
		r.Phase, r.RecordedState = Done, r.State
	case r.State == StateStarting || r.State == StateStopping:
		r.Phase, r.Error = Unknown, describeAlarm(alarm)+", so it may be unable to start or move"
	case r.State == StateHeld || r.State == string(Unknown):
		r.Phase, r.State, r.Error = Unknown, string(Unknown), describeAlarm(alarm)+", so only its holder knows whether it works"
		if r.statusApplies() {
			r.Error += "; last recorded: " + r.Status.Trouble()
		}
	}
	r.Status = nil
}

// applyRecords sets the phase and state of a held resource from its stored report and status.
func (r *Resource) applyRecords(report report) {
	if report.Epoch == r.Epoch && report.State != "" {
		r.RecordedState = report.State
		if r.State == StateHeld {
			r.State = report.State
		}
		if report.Waiting {
			r.Phase = Pending
		}
	}
	if r.statusApplies() {
		r.applyStatus()
	}
}

// markUnheld completes the report of a resource that no live node holds. The claim of a dead node may still exist.
func (r *Resource) markUnheld(storeError func() error) {
	r.Phase, r.Holder, r.ResourceInfo.Epoch, r.Lease, r.Address = Pending, "", 0, 0, ""
	if r.Pending == nil {
		return
	}
	switch r.Pending.Reason {
	case cluster.UnheldPaused:
		r.Phase = Paused
	case cluster.UnheldInvalid:
		r.Phase = Troubled
	case cluster.UnheldWaiting:
		r.Pending.SetWriteError(storeError())
	}
}

// applyClaim sets Claim, Since and From from the resource's current claim.
func (r *Resource) applyClaim(claim cluster.ClaimValue) {
	r.Claim, r.Since, r.From = &claim, claim.Since, cmp.Or(claim.From, claim.Lost)
}

// statusApplies reports whether Status describes the resource as it is now. An earlier holder's status does if it ends
// the work on this spec, since the next holder adopts it. So does a refusal of the spec, until that holder accepts it.
func (r *Resource) statusApplies() bool {
	switch s := r.Status; {
	case s == nil, s.State == stateDone && s.SpecRev < r.SpecRev:
		return false
	case s.Node == r.Holder:
		return true
	default:
		return s.SpecRev == r.SpecRev && (s.State == stateDone || s.State == stateQuarantined || s.State == stateInvalid)
	}
}

// applyStatus sets the phase, state and error from the resource's stored status. The status of a run that is stopping
// dates from before the stop, so only its error is kept.
func (r *Resource) applyStatus() {
	if r.RecordedState != StateStopping || r.hasFinalStatus() {
		r.RecordedState = r.Status.State
	}
	r.Phase, r.ErrorSince = Troubled, r.Status.Since
	if r.Status.State == stateDone {
		r.Phase = Done
	}
	if r.Error == "" { // else this node is the holder, and its own error is newer
		r.State, r.Error = r.RecordedState, r.Status.Trouble()
	}
	if r.Status.Rejected != "" {
		r.State, r.Error = stateInvalid, r.Status.Trouble()
	}
}

// Reason returns why the resource is not simply running, or "".
func (r *Resource) Reason() string {
	switch {
	case r.Pending != nil:
		return r.Pending.Reason + ": " + r.Pending.Detail
	case r.SpecRev == 0 && r.State != StateMalformed && !r.isStuck():
		return "it was removed, and is about to be stopped"
	case r.isWaitingToStart() && r.Error == "" && r.RecordedState == StateWaiting:
		return "it waits for its turn to connect, behind connect_limit or a busy server, etcd or node"
	case r.isWaitingToStart() && r.Error == "":
		return "its process waits for its turn to start"
	case r.isStopping():
		return strings.TrimSuffix("it delivers its buffer or finishes its work before it stops; "+r.Error, "; ")
	}
	return r.Error
}

// isStopping reports whether the resource's run was cancelled, and its holder still waits for it.
func (r *Resource) isStopping() bool { return r.State == StateStopping && !r.isStuck() }

// isStuck reports whether the resource's run was cancelled, and its holder has given up waiting for it.
func (r *Resource) isStuck() bool {
	return r.State == StateStopping && r.Error != "" && (r.Status == nil || r.Status.State == StateStopping)
}

// isWaitingToStart reports whether the resource has a holder on which it waits for its turn.
func (r *Resource) isWaitingToStart() bool { return r.Phase == Pending && r.Holder != "" }

// Differs reports whether a watcher that has seen r must be shown other, a later report of the same resource.
func (r *Resource) Differs(other *Resource) bool {
	return r.Holder != other.Holder || r.Epoch != other.Epoch || r.SpecRev != other.SpecRev ||
		r.Phase != other.Phase || r.State != other.State || r.Reason() != other.Reason()
}

// RunningState returns State with running in place of held, as the HTTP API and the library document it.
func (r *Resource) RunningState() string {
	if r.State == StateHeld && r.Phase != Unknown {
		return string(Running)
	}
	return r.State
}

// Reports returns the reports of resources from a view. After an error it still returns them, with phases unknown.
func (c *Client) Reports(ctx context.Context, infos ...cluster.ResourceInfo) ([]Resource, error) {
	keys := make([]cluster.Key, len(infos))
	for i, info := range infos {
		keys[i] = info.Key
	}
	records, err := c.readRecords(ctx, keys)
	if err != nil {
		records = nil
	}
	reports := c.reportAll(infos, records)
	if err == nil {
		err = c.explainInvalid(ctx, reports)
	}
	return reports, err
}

// Resources returns the reports of all resources of a kind, or of all kinds if kind is empty, ordered by key.
func (c *Client) Resources(ctx context.Context, s *cluster.Snapshot, kind string) ([]Resource, error) {
	records, err := c.ListRecords(ctx, kind, true)
	if err != nil {
		return nil, err
	}
	reports := c.reportAll(s.Resources(kind), records)
	return reports, c.explainInvalid(ctx, reports)
}

func (c *Client) reportAll(infos []cluster.ResourceInfo, records *Records) []Resource {
	reports := make([]Resource, len(infos))
	for i, info := range infos {
		reports[i] = c.Report(info, records)
	}
	return reports
}

// explainInvalid replaces the detail of each unreadable spec with the error of its kind, which is more precise.
func (c *Client) explainInvalid(ctx context.Context, reports []Resource) error {
	var invalid []*cluster.PendingInfo
	var paths []string
	for _, r := range reports {
		if c.needsExplanation(&r) {
			invalid, paths = append(invalid, r.Pending), append(paths, cluster.ResourcePath(r.Key))
		}
	}
	specs, err := c.readPaths(ctx, paths...)
	if err != nil {
		return fmt.Errorf("read specs: %w", err)
	}
	for i, spec := range specs {
		c.explainSpec(ctx, invalid[i], spec)
	}
	return nil
}

func (c *Client) needsExplanation(r *Resource) bool {
	return r.Pending != nil && r.Pending.Reason == cluster.UnheldInvalid && c.cfg.Kind(r.Kind).Check != nil
}

func (c *Client) explainSpec(ctx context.Context, p *cluster.PendingInfo, spec cluster.Record) {
	if err := c.checkKind(ctx, p.Kind, spec.Value); err != nil && !spec.Deleted {
		p.Detail = err.Error()
	}
}

// Malformed returns the report of a key that can't be a resource.
func Malformed(m cluster.MalformedInfo) Resource {
	return Resource{State: StateMalformed, Error: m.Error, Phase: Troubled, RecordedState: StateMalformed}
}

// Detail returns the report of one resource and the record of its spec. view is the resource in a node's view at
// revision viewRev, or nil if the view lacks it. A view lags, so a newer spec or claim in the store takes precedence.
func (c *Client) Detail(ctx context.Context, key cluster.Key, view *cluster.ResourceInfo, viewRev int64) (Resource, cluster.Record, error) {
	read, err := c.readPaths(ctx, cluster.ResourcePath(key), cluster.ClaimPath(key))
	if err != nil {
		return Resource{}, cluster.Record{}, fmt.Errorf("read %s: %w", key, err)
	}
	spec, info := read[0], cluster.ResourceInfo{Key: key, State: statePending, Weight: 1}
	switch {
	case view != nil:
		info = *view
	case spec.Deleted:
		return Resource{}, spec, notFound(key)
	}
	if !spec.Deleted {
		info.SpecRev = spec.Rev
	}
	if read[1].Rev > viewRev { // an older claim that the view doesn't count is that of a node proven dead
		applyNewerClaim(&info, read[1])
	}
	reports, err := c.Reports(ctx, info)
	return reports[0], spec, err
}

// applyNewerClaim corrects a view by a claim, or a deletion, that it has not seen yet.
func applyNewerClaim(info *cluster.ResourceInfo, claim cluster.Record) {
	switch {
	case claim.Deleted && info.Epoch == 0, claim.Rev <= info.Epoch:
	case claim.Deleted:
		info.Holder, info.State, info.Error = "", statePending, ""
	default:
		var value cluster.ClaimValue
		if json.Unmarshal(claim.Value, &value) != nil {
			value.Node = "?" // written by hand: the lease decides who holds it
		}
		info.Holder, info.Epoch, info.Lease, info.State = value.Node, claim.Rev, claim.Lease, StateHeld
		info.Error, info.Pending = "", nil
	}
}

// Explanation describes why a resource is on its node, or why it has no holder.
type Explanation struct {
	Resource
	Requires map[string]string   `json:"requires,omitempty"`
	Prefers  map[string]string   `json:"prefers,omitempty"`
	Target   string              `json:"target,omitempty"` // the node that the plan assigns it to
	Why      string              `json:"why"`
	Nodes    []cluster.Fit       `json:"nodes"`
	Claim    *cluster.ClaimValue `json:"claim,omitempty"`
	Status   *Status             `json:"status,omitempty"`
}

// Explain returns the explanation of a resource, or cluster.ErrNoResource.
func (c *Client) Explain(ctx context.Context, s *cluster.Snapshot, key cluster.Key) (*Explanation, error) {
	e, known := s.Explain(key)
	if !known {
		return nil, notFound(key)
	}
	reports, err := c.Reports(ctx, e.ResourceInfo)
	if err != nil {
		return nil, err
	}
	r := reports[0]
	if r.Pending != nil {
		e.Why = r.Pending.Detail
	}
	return &Explanation{r, e.Requires, e.Prefers, e.Target, e.Why, e.Nodes, r.Claim, r.Status}, nil
}

func notFound(key cluster.Key) error { return fmt.Errorf("%s: %w", key, cluster.ErrNoResource) }

const (
	specRoot  = "resources/"
	claimRoot = "claims/"
	stateRoot = "state/"
)

// Status is a holder's record of a resource's trouble. Its revisions are strings in JSON.
type Status struct {
	cluster.Status
	Epoch   int64 `json:"epoch,string"`
	SpecRev int64 `json:"spec_revision,omitempty,string"`
}

func newStatus(s cluster.Status) *Status { return &Status{s, s.Epoch, s.SpecRev} }

// withLastLine returns s, which may be nil, with the error that appendLastLine gives. It doesn't modify s.
func (c *Client) withLastLine(s *Status) *Status {
	if s == nil || s.LastLine == "" {
		return s
	}
	shown := *s
	shown.Error = c.appendLastLine(s.Error, s.LastLine)
	return &shown
}

// Records are the keys that holders write about their resources, decoded.
type Records struct {
	claims   map[cluster.Key]claim
	statuses map[cluster.Key]*Status
	reports  map[cluster.Key]report
}

type claim struct {
	cluster.ClaimValue
	epoch int64
}

func newRecords() *Records {
	return &Records{map[cluster.Key]claim{}, map[cluster.Key]*Status{}, map[cluster.Key]report{}}
}

// add decodes one record. A value that can't be decoded was written by hand, and is ignored.
func (w *Records) add(r cluster.Record) {
	if r.Deleted {
		return
	}
	switch root, key := splitPath(r.Path); root {
	case claimRoot:
		if c := (claim{epoch: r.Rev}); json.Unmarshal(r.Value, &c.ClaimValue) == nil {
			w.claims[key] = c
		}
	case cluster.StatusRoot:
		if s, err := cluster.DecodeStatus(r.Value); err == nil {
			w.statuses[key] = newStatus(s)
		}
	case ReportRoot:
		var value report
		if json.Unmarshal(r.Value, &value) == nil {
			w.reports[key] = value
		}
	}
}

// ListRecords reads the records of all resources of a kind, or of all kinds if kind is empty. Every held resource has a
// claim, so leaving claims out is much cheaper; reports then lack Since and From.
func (c *Client) ListRecords(ctx context.Context, kind string, withClaims bool) (*Records, error) {
	w := newRecords()
	return w, loadRoots(withClaims, func(root string) error {
		return c.listRange(ctx, lease.Range{Below: kindPrefix(root, kind), Few: true}, w.add)
	})
}

// readRecords reads the records of some resources.
func (c *Client) readRecords(ctx context.Context, keys []cluster.Key) (*Records, error) {
	w := newRecords()
	return w, loadRoots(true, func(root string) error { return c.readRoot(ctx, root, keys, w) })
}

// loadRoots calls load for each root that Records are read from.
func loadRoots(withClaims bool, load func(root string) error) error {
	err := load(cluster.StatusRoot)
	if err == nil && withClaims {
		err = load(claimRoot)
	}
	if err == nil {
		// An etcd role that names single prefixes may predate this one.
		if err = load(ReportRoot); errors.Is(err, cluster.ErrRefused) {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("read statuses and claims: %w", err)
	}
	return nil
}

// readRoot adds the records that keys have below one root.
func (c *Client) readRoot(ctx context.Context, root string, keys []cluster.Key, into *Records) error {
	paths := make([]string, len(keys))
	for i, key := range keys {
		paths[i] = root + key.String()
	}
	records, err := c.readPaths(ctx, paths...)
	for _, r := range records {
		into.add(r)
	}
	return err
}

// Statuses returns the status of each of keys that has one.
func (c *Client) Statuses(ctx context.Context, keys []cluster.Key) (map[cluster.Key]*Status, error) {
	w := newRecords()
	if err := c.readRoot(ctx, cluster.StatusRoot, keys, w); err != nil {
		return nil, fmt.Errorf("read statuses: %w", err)
	}
	for key, s := range w.statuses {
		w.statuses[key] = c.withLastLine(s)
	}
	return w.statuses, nil
}
