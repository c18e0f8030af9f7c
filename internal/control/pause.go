package control

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
)

// SetPaused pauses or resumes a resource, and reports whether that changed it. The rest of the spec stays as written,
// even if another client edits it concurrently.
func (c *Client) SetPaused(ctx context.Context, key cluster.Key, paused bool) (changed bool, err error) {
	result, err := c.SetPausedIf(ctx, key, paused, func(int64) error { return nil })
	if invalid, ok := errors.AsType[*InvalidSpecError](err); ok {
		err = fmt.Errorf("%s can't be %s: %w", key, map[bool]string{true: "paused", false: "resumed"}[paused], invalid)
	}
	return err == nil && result.Action == Changed, err
}

// SetPausedIf is SetPaused with a precondition, which is evaluated only if the resource exists. It returns an
// *InvalidSpecError if the shared fields of the stored spec can't be read.
func (c *Client) SetPausedIf(ctx context.Context, key cluster.Key, paused bool, precondition Precondition) (result PutResult, err error) {
	result.Key = key
	result.Rev, err = c.updateSpec(ctx, key, func(old cluster.Record) (*cluster.Op, error) {
		if old.Rev == 0 {
			return nil, notFound(key)
		}
		if err := precondition(old.Rev); err != nil {
			return nil, err
		}
		shared, err := cluster.ReadShared(old.Value)
		if err == nil && shared.Paused == paused {
			result.Action = Unchanged
			return nil, nil
		}
		op := &cluster.Op{Lease: old.Lease}
		if err == nil {
			op.Value, err = withPaused(old.Value, paused)
		}
		if err != nil {
			return nil, newInvalidSpecError(err)
		}
		result.Action = Changed
		return op, nil
	})
	return result, err
}

// withPaused sets or removes the "paused" member of a spec and leaves all other bytes unchanged. Pausing and then
// resuming a spec without that member restores the original bytes.
func withPaused(spec []byte, paused bool) ([]byte, error) {
	spec, err := text.UTF8(spec)
	if err != nil {
		return nil, fmt.Errorf("the spec %w", err)
	}
	begin := scan.AfterSpace(spec, 0) + len("{")
	if !scan.Valid(spec) || spec[begin-1] != '{' {
		return nil, errors.New("the spec is not a JSON object")
	}
	added, first := `"paused":true`, true
	for member := range scan.Parts(spec, begin-1) {
		switch {
		case string(member.Name) != "paused":
			added, first = `"paused":true,`, false
		case paused:
			return replaceRange(spec, member.From, member.To, "true"), nil
		default:
			return withoutMember(spec, member.At, member.To, first), nil
		}
	}
	if paused {
		return replaceRange(spec, begin, begin, added), nil
	}
	return spec, nil
}

// setPause is withPaused for any stored value: one that is not a JSON object is returned as it is.
func setPause(spec []byte, paused bool) []byte {
	if changed, err := withPaused(spec, paused); err == nil {
		return changed
	}
	return spec
}

func isPaused(spec []byte) bool {
	if !bytes.Contains(text.OrBytes(spec), []byte("true")) { // most specs need no decoding
		return false
	}
	shared, err := cluster.ReadShared(spec)
	return err == nil && shared.Paused
}

// withoutMember removes the member in spec[at:end], with its whitespace and the comma after it, or else the comma
// before it.
func withoutMember(spec []byte, at, end int, first bool) []byte {
	head := bytes.TrimRight(spec[:at], " \t\r\n")
	space := spec[len(head):at]
	if rest := bytes.TrimLeft(spec[end:], " \t\r\n"); rest[0] == ',' {
		return append(bytes.Clone(spec[:at]), bytes.TrimPrefix(rest[1:], space)...)
	}
	if !first {
		head = head[:len(head)-1]
	}
	return append(bytes.Clone(head), spec[end:]...)
}

func replaceRange(spec []byte, from, to int, with string) []byte {
	return append(append(bytes.Clone(spec[:from]), with...), spec[to:]...)
}
