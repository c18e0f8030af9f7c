package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/nearest"
)

// short is KIND/ID also of who gives the key of a resource in full, as etcdctl shows it.
func (o *operator) short(arg string) string {
	return strings.TrimPrefix(arg, o.prefix+"resources/")
}

// keyOf reads the argument that names a resource.
func (o *operator) keyOf(arg string) (cluster.Key, error) {
	kind, id, _ := strings.Cut(o.short(arg), "/")
	if err := cmp.Or(cluster.CheckID(kind), cluster.CheckID(id)); err != nil {
		return cluster.Key{}, exits(exitUsage, fmt.Errorf("write KIND/ID, such as websocket/btc: %w", err))
	}
	return cluster.Key{Kind: kind, ID: id}, nil
}

// parseKeys is keyOf for each argument.
func (o *operator) parseKeys(args []string) (keys []cluster.Key, err error) {
	keys = make([]cluster.Key, len(args))
	for i, arg := range args {
		if keys[i], err = o.keyOf(arg); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// keyOfKind is keyOf where only one kind of resource can do what is asked for.
func (o *operator) keyOfKind(arg, kind, can string) (cluster.Key, error) {
	key, err := o.keyOf(arg)
	if err == nil && key.Kind != kind {
		err = exits(exitUsage, fmt.Errorf("%s is of kind %s; only resources of kind %s can %s", key, key.Kind, kind, can))
	}
	return key, err
}

// report returns the report of one resource.
func (o *operator) report(ctx context.Context, key cluster.Key) (control.Resource, error) {
	s, err := o.control.Snapshot(ctx)
	if err != nil {
		return control.Resource{}, err
	}
	info, known := s.Resource(key)
	if !known {
		return control.Resource{}, o.unknownResource(s, key)
	}
	reports, err := o.control.Reports(ctx, info)
	return reports[0], err
}

// spec returns the record of a resource's spec.
func (o *operator) spec(ctx context.Context, key cluster.Key) (cluster.Record, error) {
	spec, err := o.control.Spec(ctx, key)
	return spec, o.suggestIfMissing(ctx, key, err)
}

// suggestIfMissing replaces cluster.ErrNoResource with an error that says what may have been meant.
func (o *operator) suggestIfMissing(ctx context.Context, key cluster.Key, err error) error {
	if !errors.Is(err, cluster.ErrNoResource) {
		return err
	}
	s, err := o.control.Snapshot(ctx)
	if err != nil {
		return err
	}
	return o.unknownResource(s, key)
}

// unknownResource says that there is no such resource, and what may have been meant.
func (o *operator) unknownResource(s *cluster.Snapshot, key cluster.Key) error {
	path := cluster.ResourcePath(key)
	for _, m := range malformed(s) {
		if m.Path == path {
			return fmt.Errorf("the key %s%s is there, but can't be a resource: %s", o.prefix, path, m.Error)
		}
	}
	ids := map[string][]string{} // by kind
	for _, info := range s.Resources("") {
		ids[info.Kind] = append(ids[info.Kind], info.ID)
	}
	kind, hint := key.Kind, ""
	if ids[kind] == nil {
		kind = nearest.Name(kind, slices.Sorted(maps.Keys(ids)))
	}
	const most = 10_000 // to look through for what was meant
	if id := nearest.Name(key.ID, ids[kind][:min(len(ids[kind]), most)]); id != "" {
		hint = fmt.Sprintf("; did you mean %s/%s?", kind, id)
	}
	return fmt.Errorf("no resource %s (no key %s%s)%s", key, o.prefix, path, hint)
}

// malformed returns the keys below the prefix that drm can't use, up to a hundred.
func malformed(s *cluster.Snapshot) []cluster.MalformedInfo {
	return slices.DeleteFunc(s.Cluster().Malformed, func(m cluster.MalformedInfo) bool {
		_, err := cluster.ParsePath(m.Path)
		return err == nil // it is a resource, and its spec is wrong
	})
}
