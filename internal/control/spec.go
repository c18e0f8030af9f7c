package control

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/lease"
)

// MaxSpec is the size limit of a new spec, in bytes. etcd accepts 1.5 MiB per request, including keys and conditions.
const MaxSpec = 1532 << 10

// CheckLimits returns an error if a new spec is too large or too deeply nested. The error continues "the spec".
func CheckLimits(spec []byte) error {
	if len(spec) > MaxSpec {
		return fmt.Errorf("is too large for etcd: %d bytes, and the limit is %d", len(spec), MaxSpec)
	}
	return scan.CheckDepth(spec)
}

// Put creates a resource or replaces its spec. As with etcdctl, an identical spec retries a resource in trouble.
func (c *Client) Put(ctx context.Context, key cluster.Key, spec []byte) error {
	return c.putSpec(ctx, key, spec, false)
}

// PutIfChanged is Put, but writes nothing if the resource has this spec already.
func (c *Client) PutIfChanged(ctx context.Context, key cluster.Key, spec []byte) error {
	return c.putSpec(ctx, key, spec, true)
}

// putSpec validates and writes a spec. With ifChanged, it skips the write if the spec is stored already.
func (c *Client) putSpec(ctx context.Context, key cluster.Key, spec []byte, ifChanged bool) error {
	if err := c.checkSpec(ctx, key.Kind, spec); err != nil {
		return fmt.Errorf("put %s: %w", key, err)
	}
	if ifChanged {
		switch old, err := c.Spec(ctx, key); {
		case errors.Is(err, cluster.ErrNoResource), errors.Is(err, cluster.ErrRefused): // a user may be allowed only to write
		case err != nil:
			return fmt.Errorf("put: %w", err)
		case c.isStored(key.Kind, old, spec):
			return nil
		}
	}
	if _, err := c.commitWrites(ctx, cluster.Op{Path: cluster.ResourcePath(key), Value: spec}); err != nil {
		return fmt.Errorf("put %s: %w", key, err)
	}
	return nil
}

// isStored reports whether old is the same as spec, and doesn't vanish with a lease.
func (c *Client) isStored(kind string, old cluster.Record, spec []byte) bool {
	return old.Lease == 0 && IsSameSpec(kind, old.Value, spec, c.cfg.Kind(kind).Check)
}

// checkSpec validates a spec: its limits, the shared fields, and the kind's own fields if this program has the kind.
func (c *Client) checkSpec(ctx context.Context, kind string, spec []byte) error {
	if err := CheckLimits(spec); err != nil {
		return fmt.Errorf("the spec %w", err)
	}
	if _, err := cluster.ReadShared(spec); err != nil {
		return err
	}
	return c.checkKind(ctx, kind, spec)
}

// checkKind calls the kind's Check, which may be a user's code that panics or hangs.
func (c *Client) checkKind(ctx context.Context, kind string, spec []byte) error {
	check := c.cfg.Kind(kind).Check
	if check == nil {
		return nil
	}
	return callback.Await(ctx, "Check", func() error { return check(spec) })
}

// Spec returns the record of a resource's spec, or cluster.ErrNoResource.
func (c *Client) Spec(ctx context.Context, key cluster.Key) (cluster.Record, error) {
	found, err := c.readPaths(ctx, cluster.ResourcePath(key))
	switch {
	case err != nil:
		return cluster.Record{}, fmt.Errorf("read %s: %w", key, err)
	case found[0].Deleted:
		return cluster.Record{}, notFound(key)
	}
	return found[0], nil
}

// Specs returns the specs of all resources of a kind, or of all kinds if kind is empty.
func (c *Client) Specs(ctx context.Context, kind string) (map[cluster.Key][]byte, error) {
	specs := map[cluster.Key][]byte{}
	err := c.listRange(ctx, lease.Range{Below: kindPrefix(specRoot, kind)}, func(r cluster.Record) {
		_, key := splitPath(r.Path)
		specs[key] = r.Value
	})
	return specs, err
}

// Replace writes spec in place of old, on the same lease. It reports false if the spec has changed since old was read.
func (c *Client) Replace(ctx context.Context, old cluster.Record, spec []byte) (done bool, err error) {
	answer, err := c.commitWrites(ctx, cluster.Op{
		If: []cluster.Guard{{Path: old.Path, Rev: old.Rev}}, Path: old.Path, Value: spec, Lease: old.Lease,
	})
	if err != nil {
		_, key := splitPath(old.Path)
		return false, fmt.Errorf("put %s: %w", key, err)
	}
	return answer.Results[0].Done, nil
}

// Remove removes a resource and deletes its saved values. It returns cluster.ErrNoResource if there was no spec.
func (c *Client) Remove(ctx context.Context, key cluster.Key) error {
	switch found, err := c.readPaths(ctx, cluster.ResourcePath(key)); {
	case errors.Is(err, cluster.ErrRefused): // a user may be allowed only to write
	case err != nil:
		return fmt.Errorf("remove: read %s: %w", key, err)
	case found[0].Deleted: // deleting a missing key makes no event, which Get would wait for
		return cmp.Or(c.DeleteSavedValues(ctx, key, found[0].Rev), notFound(key))
	}
	answer, err := c.commitWrites(ctx, cluster.Op{Path: cluster.ResourcePath(key), Delete: true})
	if err != nil {
		return fmt.Errorf("remove %s: %w", key, err)
	}
	return c.DeleteSavedValues(ctx, key, answer.Rev)
}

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
	var err error
	result.Rev, err = c.updateSpec(ctx, key, func(old cluster.Record) (*cluster.Op, error) {
		if err := precondition(old.Rev); err != nil {
			return nil, err
		}
		spec, invalid := c.checkSubmitted(ctx, key, spec)
		switch {
		case invalid != nil:
			return nil, invalid
		case old.Rev == 0:
			result.Action = Added
		case c.isStored(key.Kind, old, spec):
			result.Action = Unchanged
			return nil, nil
		default:
			result.Action = Changed
		}
		return &cluster.Op{Value: spec}, nil
	})
	return result, err
}

// checkSubmitted checks a spec that comes from outside this program. It returns the spec in UTF-8.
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
	return c.DeleteSavedValues(ctx, key, rev)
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
		switch answer, err := c.commitWrites(ctx, *op); {
		case err != nil:
			return 0, fmt.Errorf("write %s: %w", key, err)
		case answer.Results[0].Done:
			return answer.Rev, nil
		}
	}
}

// InvalidSpecError lists the mistakes in a spec. There is at least one.
type InvalidSpecError struct{ Mistakes []Mistake }

// Mistake is one error in a spec. Its position is empty if the check doesn't report one.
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

// sharedField matches the field that an error of cluster.ReadShared begins with.
var sharedField = regexp.MustCompile(`^(paused|weight|requires|prefers)\b`)

// newInvalidSpecError converts a validation error, which may join several, to a list of mistakes with their positions.
func newInvalidSpecError(err error) *InvalidSpecError {
	all, invalid := []error{err}, &InvalidSpecError{}
	var joined interface{ Unwrap() []error }
	if errors.As(err, &joined) && len(joined.Unwrap()) > 0 {
		all = joined.Unwrap()
	}
	for _, err := range all {
		m := Mistake{Message: strings.TrimPrefix(err.Error(), "read spec: ")}
		m.Field = sharedField.FindString(m.Message)
		if e, ok := errors.AsType[*specs.Error](err); ok {
			m = Mistake{Field: cmp.Or(e.Field, m.Field), Line: e.Line, Column: e.Column, Message: e.Summary()}
		}
		invalid.Mistakes = append(invalid.Mistakes, m)
	}
	return invalid
}
