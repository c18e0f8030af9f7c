package main

import (
	"context"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specfile"
	"github.com/drm-cluster/drm/internal/term"
	"github.com/drm-cluster/drm/resources/trim"
)

// export prints the selected specs as drm apply takes them. After an error it prints nothing, because applying a partial
// export would prune the rest.
func (o *getting) export(ctx context.Context, key cluster.Key) error {
	keys, specs, err := o.selectSpecs(ctx, key)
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
		o.warn(fmt.Sprintf("%s may contain unmasked secrets, first %s; check before you commit", term.Count(len(sensitive), "spec"), sensitive[0]))
	}
	_, err = o.stdout.Write(out)
	return err
}

func (o *getting) selectSpecs(ctx context.Context, key cluster.Key) (keys []cluster.Key, specs map[cluster.Key][]byte, err error) {
	if key.ID != "" {
		record, err := o.spec(ctx, key)
		return []cluster.Key{key}, map[cluster.Key][]byte{key: record.Value}, err
	}
	s, err := o.control.Snapshot(ctx)
	if err != nil {
		return nil, nil, err
	}
	if err := o.checkKind(s); err != nil {
		return nil, nil, err
	}
	rows, err := o.see(ctx, s)
	if err != nil {
		return nil, nil, err
	}
	o.warn(o.filter.Warnings()...)
	sources, err := o.control.SourceOwners(ctx)
	if err != nil {
		return nil, nil, err
	}
	specs, err = o.control.Specs(ctx, o.kind)
	omitted := 0
	for _, row := range rows {
		if _, exists := specs[row.Key]; sources[row.Key] != "" {
			omitted++
		} else if exists && row.Path == "" && (row.Key != trim.Key || o.kind != "") {
			keys = append(keys, row.Key)
		}
	}
	if omitted > 0 {
		o.warn("left out " + term.Count(omitted, "resource") + " managed by a source")
	}
	return keys, specs, err
}
