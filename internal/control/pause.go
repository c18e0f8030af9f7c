package control

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/text"
)

// SetPaused pauses or resumes a resource, and reports whether that changed it. The rest of the spec stays as it is
// written, also if somebody edits it at the same time.
func (c *Client) SetPaused(ctx context.Context, key cluster.Key, paused bool) (changed bool, err error) {
	for !changed {
		old, err := c.Spec(ctx, key)
		if err != nil {
			return false, err
		}
		shared, err := cluster.ReadShared(old.Value)
		if err == nil && shared.Paused == paused {
			return false, nil
		}
		var spec []byte
		if err == nil {
			spec, err = withPaused(old.Value, paused)
		}
		if err != nil {
			return false, fmt.Errorf("%s can't be %s: %w", key, map[bool]string{true: "paused", false: "resumed"}[paused], err)
		}
		if changed, err = c.Replace(ctx, old, spec); err != nil {
			return false, err
		}
	}
	return true, nil
}

// withPaused returns a spec that is paused, or isn't, and otherwise the same to the byte. Who pauses and resumes a spec
// that had no such member has what was there before.
func withPaused(spec []byte, paused bool) ([]byte, error) {
	spec, err := text.UTF8(spec)
	if err != nil {
		return nil, fmt.Errorf("the spec %w", err)
	}
	first, at, end := true, 0, 0 // of the member, with its name
	dec := json.NewDecoder(bytes.NewReader(spec))
	if _, err := dec.Token(); err != nil {
		return nil, err
	}
	begin := int(dec.InputOffset())
	for dec.More() {
		from := int(dec.InputOffset())
		name, err := dec.Token()
		if err != nil {
			return nil, err
		}
		var value json.RawMessage
		if err := dec.Decode(&value); err != nil {
			return nil, err
		}
		if name == "paused" {
			first, at, end = from == begin, from+bytes.IndexByte(spec[from:], '"'), int(dec.InputOffset())
			if paused {
				return splice(spec, end-len(value), end, "true"), nil
			}
			break
		}
	}
	if paused {
		member := `"paused":true`
		if bytes.TrimLeft(spec[begin:], " \t\r\n")[0] != '}' {
			member += ","
		}
		return splice(spec, begin, begin, member), nil
	}
	if end == 0 {
		return spec, nil
	}
	return withoutMember(spec, at, end, first), nil
}

// setPause is withPaused for any stored value: one that is not a JSON object is returned as it is.
func setPause(spec []byte, paused bool) []byte {
	if clean, err := text.UTF8(spec); err == nil && json.Valid(clean) && bytes.TrimSpace(clean)[0] == '{' {
		spec, _ = withPaused(clean, paused) // it fails only for invalid JSON
	}
	return spec
}

func isPaused(spec []byte) bool {
	shared, err := cluster.ReadShared(spec)
	return err == nil && shared.Paused
}

// withoutMember cuts a member out, with the comma behind it, or else the one before it, and the space that set it off.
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

func splice(spec []byte, from, to int, with string) []byte {
	return append(append(bytes.Clone(spec[:from]), with...), spec[to:]...)
}
