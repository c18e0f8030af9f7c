package main

import (
	"context"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/specfile"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/resources/trim"
)

// export prints the selected specs in the format that drm apply reads. After an error it prints nothing, because
// applying a partial export would prune the rest.
func (c *getCommand) export(ctx context.Context, key cluster.Key) error {
	keys, specs, err := c.selectSpecs(ctx, key)
	if err != nil {
		return err
	}
	var out []byte
	var sensitive []cluster.Key
	for _, key := range keys {
		document, hasSecret, err := specfile.Export(key, specs[key])
		if err != nil {
			return err
		}
		if out = append(append(out, "---\n"...), document...); hasSecret {
			sensitive = append(sensitive, key)
		}
	}
	if sensitive != nil {
		c.warn(fmt.Sprintf("%s may contain unmasked secrets, first %s; check before you commit", terminal.Count(len(sensitive), "spec"), sensitive[0]))
	}
	_, err = c.stdout.Write(out)
	return err
}

// selectSpecs returns the keys to export, in order, and a map that contains their specs. Unless key names one resource,
// it omits resources that a source manages.
func (c *getCommand) selectSpecs(ctx context.Context, key cluster.Key) (keys []cluster.Key, specs map[cluster.Key][]byte, err error) {
	if key.ID != "" {
		record, err := c.readSpec(ctx, key)
		return []cluster.Key{key}, map[cluster.Key][]byte{key: record.Value}, err
	}
	s, err := c.control.Snapshot(ctx)
	if err != nil {
		return nil, nil, err
	}
	if err := c.checkKind(s); err != nil {
		return nil, nil, err
	}
	rows, err := c.readRows(ctx, s)
	if err != nil {
		return nil, nil, err
	}
	c.warn(c.filter.Warnings()...)
	sources, err := c.control.SourceOwners(ctx)
	if err != nil {
		return nil, nil, err
	}
	specs, err = c.control.Specs(ctx, c.kind)
	omitted := 0
	for _, row := range rows {
		if _, exists := specs[row.Key]; sources[row.Key] != "" {
			omitted++
		} else if exists && row.Path == "" && (row.Key != trim.Key || c.kind != "") {
			keys = append(keys, row.Key)
		}
	}
	if omitted > 0 {
		c.warn("omitted " + terminal.Count(omitted, "resource") + " managed by a source")
	}
	return keys, specs, err
}
