// Package sample runs a spec on saved responses or messages, for drm validate --sample.
//
// A kind runs its ordinary code, and only the ends are replaced: package httpclient passes its requests to Run.Respond,
// package sink records what it has encoded, and etcd is a store that keeps nothing. In between, the Run is the observer
// of a pipeline.Feed. All of them get the Run from the kinds' Env. The spec's expressions are observed
// (expressions.go), and its secrets are replaced (secrets.go). Each kind's file sample.go drives it.
package sample

import (
	"context"
	"errors"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// Input is a valid spec and the samples for it.
type Input struct {
	Key     cluster.Key
	Spec    []byte
	Samples [][]byte // the contents of the files, in order
}

// Step is one entry of the report. Its Type is one of these:
//
//   - request, login, next page, next poll, connect, ping, send: what drm would send to the server;
//   - response, message, event: a part of the sample;
//   - guess, cursor, resource: a CSV's detected layout, the stored cursor, a resource that a source would define;
//   - item, filtered, duplicate: an item after transform, or one that is not delivered;
//   - value, matched, control: the result of a field, a true condition, the action of a control rule;
//   - output: what the sink or the webhook would deliver;
//   - Warning, Error: something that a node passes over, and a failure.
type Step struct {
	Type       string   `json:"type"`
	ID         string   `json:"id,omitempty"`
	Field      string   `json:"field,omitempty"`
	Text       string   `json:"text,omitempty"`
	Expression string   `json:"expression,omitempty"`
	Saw        []string `json:"saw,omitempty"` // the expression's variables, as "name = JSON"
	Headers    []string `json:"headers,omitempty"`
	Data       string   `json:"data,omitempty"`

	cause    error // of a failed expression
	optional bool  // the step is left out unless it becomes an Error
}

// The types of the steps that describe a problem.
const (
	Error   = "error"
	Warning = "warning"
)

// ErrEnd is the error of a request for which the samples have no response. It is not a failure.
var ErrEnd = errors.New("the sample has ended")

// Run is the state of one trial of a spec. Add, Warn and Fail do nothing on a nil *Run. A Run is not safe for
// concurrent use: the sink works only while the kind waits for it.
type Run struct {
	Input // Samples holds those that are not used yet
	Claim cluster.Claim

	RequestType string   // the Step.Type of the next request
	NextType    string   // replaces RequestType after a response, unless it is empty
	Fallback    []byte   // the response once Samples is empty, or nil for ErrEnd
	Unknown     []string // variables of expressions whose real values are not available

	fields  []field
	secrets []string

	steps    []*Step
	seen     map[string]bool             // see IsFirst
	hadValue map[string]bool             // by field, whether any result was not nil
	suspects map[string]*expr.Evaluation // by field, the last evaluation whose result a kind may refuse
}

// New returns the Run for in. Its Claim is held until ctx ends.
func New(ctx context.Context, in Input) *Run {
	r := &Run{
		Input: in, RequestType: "request", Unknown: []string{"secret"},
		seen: map[string]bool{}, hadValue: map[string]bool{}, suspects: map[string]*expr.Evaluation{},
	}
	r.Samples = slices.Clone(in.Samples)
	r.Claim = cluster.Claim{
		Key: in.Key, Spec: r.replaceSecrets(), Epoch: 1, Node: "sample", Held: ctx, Change: cluster.ChangeNew, Report: func(cluster.Condition) {},
	}
	return r
}

// Add appends a step to the report.
func (r *Run) Add(s Step) {
	if r != nil {
		r.steps = append(r.steps, new(s)) // a copy, so that s doesn't escape if r is nil
	}
}

// AddData is Add for a step about a parsed value or, as a []byte, about a message.
func (r *Run) AddData(stepType, id string, data any) {
	if raw, ok := data.([]byte); ok {
		r.Add(Step{Type: stepType, ID: id, Data: string(raw)})
	} else {
		r.Add(Step{Type: stepType, ID: id, Data: formatValue(data)})
	}
}

// AddItem records an item that is queued for the sink. id is empty if the sink generates it.
func (r *Run) AddItem(id string, data []byte) {
	r.AddData("item", id, data)
	if id != "" && !r.IsFirst("item "+id) {
		r.Warn(errors.New("an earlier item has the same id; both are delivered, but a receiver that deduplicates discards this one"))
	}
}

// IsFirst reports whether this is its first call with key.
func (r *Run) IsFirst(key string) bool {
	first := !r.seen[key]
	r.seen[key] = true
	return first
}

// Warn records a problem that loses no message, unless err is nil or already recorded as an expression's.
func (r *Run) Warn(err error) {
	if r != nil && err != nil && r.findFailure(err) == nil {
		r.Add(Step{Type: Warning, Text: err.Error()})
	}
}

// Fail records an error, unless it is nil or ErrEnd. If an expression has caused it, the expression's step becomes the
// error. So the kind's own code decides which failures of expressions count.
func (r *Run) Fail(err error) {
	if r == nil || err == nil || errors.Is(err, ErrEnd) {
		return
	}
	if s := r.findFailure(err); s != nil {
		s.Type, s.Text = Error, s.cause.Error()
	} else {
		r.Add(r.describeError(err))
	}
}

// findFailure returns the step of the failed expression that has caused err, or nil.
func (r *Run) findFailure(err error) *Step {
	for _, s := range slices.Backward(r.steps) {
		if s.cause != nil && errors.Is(err, s.cause) {
			return s
		}
	}
	return nil
}

// Report ends the Run, and returns its steps, without secrets and with each warning only once.
func (r *Run) Report() (steps []*Step) {
	r.warnOfNilFields()
	for _, s := range r.steps {
		if s.Type == Warning && (s.optional || !r.IsFirst("warning "+s.Field+s.Text)) {
			continue
		}
		r.hideSecrets(s)
		steps = append(steps, s)
	}
	return steps
}
