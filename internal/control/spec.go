package control

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/lease"
)

// maxSpec is how many bytes a spec may have: etcd takes 1.5 MiB in a request.
const maxSpec = 1 << 20

// SavedDir is the directory, below a resource's state, of the values that a handler saves.
const SavedDir = "saved/"

// Put creates a resource or replaces its spec. As with etcdctl, an identical spec retries a resource in trouble.
func (c *Client) Put(ctx context.Context, key cluster.Key, spec []byte) error {
	return c.put(ctx, key, spec, false)
}

// PutIfChanged is Put, but writes nothing if the resource has this spec already.
func (c *Client) PutIfChanged(ctx context.Context, key cluster.Key, spec []byte) error {
	return c.put(ctx, key, spec, true)
}

func (c *Client) put(ctx context.Context, key cluster.Key, spec []byte, ifChanged bool) error {
	if err := c.checkSpec(ctx, key.Kind, spec); err != nil {
		return fmt.Errorf("put %s: %w", key, err)
	}
	if ifChanged {
		switch old, err := c.Spec(ctx, key); {
		case errors.Is(err, cluster.ErrNoResource), errors.Is(err, cluster.ErrRefused): // a user may be allowed only to write
		case err != nil:
			return fmt.Errorf("put: %w", err)
		case old.Lease == 0 && bytes.Equal(old.Value, spec):
			return nil
		}
	}
	if _, err := c.cfg.Store.Commit(ctx, []cluster.Op{{Path: cluster.ResourcePath(key), Value: spec}}); err != nil {
		return fmt.Errorf("put %s: %w", key, err)
	}
	return nil
}

// checkSpec returns what is wrong with a spec, as far as this program knows its kind.
func (c *Client) checkSpec(ctx context.Context, kind string, spec []byte) error {
	if len(spec) > maxSpec {
		return fmt.Errorf("its spec has %d bytes; %d is the most", len(spec), maxSpec)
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
	found, err := c.read(ctx, cluster.ResourcePath(key))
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
	err := c.list(ctx, lease.Range{Below: kindPrefix(specRoot, kind)}, func(r cluster.Record) {
		_, key := splitPath(r.Path)
		specs[key] = r.Value
	})
	return specs, err
}

// Replace writes spec in place of old, on the same lease. It reports false if the spec has changed since old was read.
func (c *Client) Replace(ctx context.Context, old cluster.Record, spec []byte) (done bool, err error) {
	answer, err := c.cfg.Store.Commit(ctx, []cluster.Op{{
		If: []cluster.Guard{{Path: old.Path, Rev: old.Rev}}, Path: old.Path, Value: spec, Lease: old.Lease,
	}})
	if err != nil {
		_, key := splitPath(old.Path)
		return false, fmt.Errorf("put %s: %w", key, err)
	}
	return answer.Results[0].Done, nil
}

// Remove removes a resource and deletes its saved values. It returns cluster.ErrNoResource if there was no spec.
func (c *Client) Remove(ctx context.Context, key cluster.Key) error {
	switch found, err := c.read(ctx, cluster.ResourcePath(key)); {
	case errors.Is(err, cluster.ErrRefused): // a user may be allowed only to write
	case err != nil:
		return fmt.Errorf("remove: read %s: %w", key, err)
	case found[0].Deleted: // Get would wait in vain for the event of an empty deletion
		return cmp.Or(c.Forget(ctx, key, found[0].Rev), notFound(key))
	}
	answer, err := c.cfg.Store.Commit(ctx, []cluster.Op{{Path: cluster.ResourcePath(key), Delete: true}})
	if err != nil {
		return fmt.Errorf("remove %s: %w", key, err)
	}
	return c.Forget(ctx, key, answer.Rev)
}

// Forget deletes the values that were saved for a removed resource up to revision rev.
//
// This only frees space, so a user without permission gets no error: Load ignores what remains (see CreatedAfter). The state
// of built-in kinds is not touched; the resource trim/topics deletes it after its grace period.
func (c *Client) Forget(ctx context.Context, key cluster.Key, rev int64) error {
	return c.deleteSaved(ctx, cluster.StatePath(key, SavedDir), map[cluster.Key]int64{key: rev})
}

// deleteSaved deletes the saved values below a path that are older than the removal of their resource.
func (c *Client) deleteSaved(ctx context.Context, below string, removedAt map[cluster.Key]int64) error {
	var ops []cluster.Op
	err := c.list(ctx, lease.Range{Below: below, KeysOnly: true, Few: true}, func(r cluster.Record) {
		_, key := splitPath(r.Path)
		key.ID, _, _ = strings.Cut(key.ID, "/")
		if strings.HasPrefix(r.Path, cluster.StatePath(key, SavedDir)) && r.Rev <= removedAt[key] {
			ops = append(ops, cluster.Op{If: []cluster.Guard{{Path: r.Path, Rev: r.Rev}}, Path: r.Path, Delete: true})
		}
	})
	for batch := range slices.Chunk(ops, cluster.MaxCommit) {
		if err == nil {
			_, err = c.cfg.Store.Commit(ctx, batch)
		}
	}
	if err != nil && !errors.Is(err, cluster.ErrRefused) && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("delete the saved values below %s: %w", below, err)
	}
	return nil
}

// CreatedAfter reports whether the resource, as it exists now, was created after revision rev, or doesn't exist. What
// was written for it at rev then belongs to a resource that was removed, by whatever means.
func (c *Client) CreatedAfter(ctx context.Context, key cluster.Key, rev int64) (bool, error) {
	spec, err := c.Spec(ctx, key)
	if errors.Is(err, cluster.ErrNoResource) {
		return true, nil
	}
	return spec.Created > rev, err
}
