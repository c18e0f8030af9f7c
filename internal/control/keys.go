package control

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
)

// ParseKey validates a kind and an ID, and returns them as a resource key.
func ParseKey(kind, id string) (cluster.Key, error) {
	if err := cluster.CheckID(kind); err != nil {
		return cluster.Key{}, fmt.Errorf("kind: %w", err)
	}
	return cluster.Key{Kind: kind, ID: id}, cluster.CheckID(id)
}

// splitPath splits a path of the form root/kind/id.
func splitPath(path string) (root string, key cluster.Key) {
	root, rest, _ := strings.Cut(path, "/")
	key.Kind, key.ID, _ = strings.Cut(rest, "/")
	return root + "/", key
}

// kindPrefix returns the prefix of the keys of one kind below root, or root itself if kind is empty.
func kindPrefix(root, kind string) string {
	if kind == "" {
		return root
	}
	return root + kind + "/"
}

// ResourceKeys returns the keys of all resources, in order. It reads no values.
func (c *Client) ResourceKeys(ctx context.Context) (keys []cluster.Key, err error) {
	err = c.listRange(ctx, lease.Range{Below: specRoot, KeysOnly: true}, func(r cluster.Record) {
		if place, err := cluster.ParsePath(r.Path); err == nil {
			keys = append(keys, place.Key)
		}
	})
	return keys, err
}

// NodeIDs returns the ids of the nodes that are registered or cordoned, in order.
func (c *Client) NodeIDs(ctx context.Context) ([]string, error) {
	return c.listNames(ctx, cluster.NodePath(""), cluster.CordonPath(""))
}

// ServedKinds returns the kinds that each node runs. Unlike a snapshot, it reads only the nodes.
func (c *Client) ServedKinds(ctx context.Context) (kinds []string, err error) {
	err = c.listRange(ctx, lease.Range{Below: cluster.NodePath(""), Few: true}, func(r cluster.Record) {
		var n cluster.Node
		_ = json.Unmarshal(r.Value, &n) // a malformed key is no node
		kinds = append(kinds, n.Kinds...)
	})
	return kinds, err
}

// Topics returns the topics that have events, in order.
func (c *Client) Topics(ctx context.Context) ([]string, error) {
	return c.listNames(ctx, eventlog.Root)
}

// listNames returns the distinct path elements that follow the roots.
func (c *Client) listNames(ctx context.Context, roots ...string) ([]string, error) {
	names := map[string]bool{}
	for _, root := range roots {
		err := c.listRange(ctx, lease.Range{Below: root, KeysOnly: true}, func(r cluster.Record) {
			name, _, _ := strings.Cut(strings.TrimPrefix(r.Path, root), "/")
			names[name] = true
		})
		if err != nil {
			return nil, err
		}
	}
	return slices.Sorted(maps.Keys(names)), nil
}

// StoredKeys returns the records of everything that is stored for a resource. The spec, if there is one, is first.
func (c *Client) StoredKeys(ctx context.Context, key cluster.Key) ([]cluster.Record, error) {
	records, err := c.readPaths(ctx, cluster.ResourcePath(key), cluster.ClaimPath(key), cluster.StatusPath(key))
	records = slices.DeleteFunc(records, func(r cluster.Record) bool { return r.Deleted })
	for _, below := range []string{cluster.StatePath(key, ""), cluster.AskPath(key, "")} {
		if err == nil {
			err = c.listRange(ctx, lease.Range{Below: below, Few: true}, func(r cluster.Record) { records = append(records, r) })
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", key, err)
	}
	return records, nil
}
