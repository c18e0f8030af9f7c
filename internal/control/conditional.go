package control

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/mask"
	"github.com/drm-cluster/drm/internal/text"
)

// MaxSpec is the size limit of a spec, in bytes.
const MaxSpec = maxSpec

// Precondition returns an error if a resource must not be changed. rev is the revision of its spec, or 0 if the
// resource doesn't exist.
type Precondition func(rev int64) error

// PutResult is the result of PutIf.
type PutResult struct {
	cluster.Key
	Action   Action   `json:"action"` // Added, Changed or Unchanged
	Rev      int64    `json:"spec_revision,string"`
	Warnings []string `json:"warnings,omitempty"`
}

// PutIf is PutIfChanged with a precondition, which holds at the moment of the write. It returns the error of the
// precondition, or an *InvalidSpecError, without writing.
func (c *Client) PutIf(ctx context.Context, key cluster.Key, spec []byte, precondition Precondition) (PutResult, error) {
	result := PutResult{Key: key}
	if c.cfg.Kind(key.Kind).Check == nil {
		result.Warnings = []string{"this node doesn't run the kind " + key.Kind + ", so the spec was not checked for that kind"}
	}
	spec, invalid := c.checkSubmitted(ctx, key, spec)
	var err error
	result.Rev, err = c.updateSpec(ctx, key, func(old cluster.Record) (*cluster.Op, error) {
		switch err := precondition(old.Rev); {
		case err != nil:
			return nil, err
		case invalid != nil:
			return nil, invalid
		case old.Rev == 0:
			result.Action = Added
		case bytes.Equal(old.Value, spec) && old.Lease == 0:
			result.Action = Unchanged
			return nil, nil
		default:
			result.Action = Changed
		}
		return &cluster.Op{Value: spec}, nil
	})
	return result, err
}

// checkSubmitted checks a spec that comes from outside this program, and returns it in UTF-8.
func (c *Client) checkSubmitted(ctx context.Context, key cluster.Key, spec []byte) ([]byte, *InvalidSpecError) {
	spec, err := text.UTF8(spec)
	if err != nil {
		return nil, newInvalidSpecError(fmt.Errorf("the spec %w", err))
	}
	if !bytes.HasPrefix(bytes.TrimSpace(spec), []byte("{")) {
		return nil, newInvalidSpecError(errors.New(`the spec must be a JSON object, such as {"url": …}`))
	}
	if field := mask.Find(spec); field != "" {
		return nil, &InvalidSpecError{[]Mistake{{Field: field, Message: field + " " + mask.Problem}}}
	}
	if err := c.checkSpec(ctx, key.Kind, spec); err != nil {
		return nil, newInvalidSpecError(err)
	}
	return spec, nil
}

// RemoveIf is Remove with a precondition, which is evaluated only if the resource exists.
func (c *Client) RemoveIf(ctx context.Context, key cluster.Key, precondition Precondition) error {
	rev, err := c.updateSpec(ctx, key, func(old cluster.Record) (*cluster.Op, error) {
		if old.Rev == 0 {
			return nil, notFound(key)
		}
		return &cluster.Op{Delete: true}, precondition(old.Rev)
	})
	if err != nil {
		return err
	}
	return c.Forget(ctx, key, rev)
}

// updateSpec commits the write that decide returns for the stored spec, if any, and returns the resulting revision. It
// starts over if the spec changes in between. A missing spec is the zero Record.
func (c *Client) updateSpec(ctx context.Context, key cluster.Key, decide func(old cluster.Record) (*cluster.Op, error)) (int64, error) {
	for {
		old, err := c.Spec(ctx, key)
		if err != nil && !errors.Is(err, cluster.ErrNoResource) {
			return 0, err
		}
		op, err := decide(old)
		if op == nil || err != nil {
			return old.Rev, err
		}
		op.Path = cluster.ResourcePath(key)
		op.If = []cluster.Guard{{Path: op.Path, Rev: old.Rev}}
		switch answer, err := c.cfg.Store.Commit(ctx, []cluster.Op{*op}); {
		case errors.Is(err, cluster.ErrRefused):
			return 0, fmt.Errorf("write %s: %w", key, err)
		case err != nil:
			return 0, fmt.Errorf("write %s: %w; the write may still have taken effect", key, err)
		case answer.Results[0].Done:
			return answer.Rev, nil
		}
	}
}

// InvalidSpecError lists the mistakes in a spec. There is at least one.
type InvalidSpecError struct{ Mistakes []Mistake }

// Mistake is one error in a spec. Its place is empty if the check doesn't report one.
type Mistake struct {
	Field   string `json:"field,omitempty"`
	Line    int    `json:"line,omitempty"`
	Column  int    `json:"column,omitempty"`
	Message string `json:"message"`
}

// Error returns the messages of all mistakes.
func (e *InvalidSpecError) Error() string {
	var messages []string
	for _, m := range e.Mistakes {
		messages = append(messages, m.Message)
	}
	return "invalid spec: " + strings.Join(messages, "; ")
}

// specError is a *resources.SpecError, which this package can't import. Its JSON has the place of the mistake.
type specError interface {
	error
	Says() string
}

// sharedField matches the field that an error of cluster.ReadShared begins with.
var sharedField = regexp.MustCompile(`^(paused|weight|requires|prefers)\b`)

func newInvalidSpecError(err error) *InvalidSpecError {
	all, invalid := []error{err}, &InvalidSpecError{}
	var joined interface{ Unwrap() []error }
	if errors.As(err, &joined) && len(joined.Unwrap()) > 0 {
		all = joined.Unwrap()
	}
	for _, err := range all {
		m := Mistake{Message: strings.TrimPrefix(err.Error(), "read spec: ")}
		m.Field = sharedField.FindString(m.Message)
		if located, ok := errors.AsType[specError](err); ok {
			place, _ := json.Marshal(located) // strings and numbers always encode
			_ = json.Unmarshal(place, &m)     // and decode
			m.Message = located.Says()
		}
		invalid.Mistakes = append(invalid.Mistakes, m)
	}
	return invalid
}
