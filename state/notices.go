package state

import (
	"context"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
)

// NoticesRoot is the prefix of the keys that hold the last notice of each resource. It sorts after resources/,
// outside the range that nodes watch and in which they report unknown keys.
const NoticesRoot = "status-notices/"

// LoadNotice returns the resource's last notice. Value is nil if there is none, or if it is about a removed resource of
// the same name.
func (p *Page) LoadNotice(ctx context.Context) (Record, error) {
	found, err := p.book.store.Read(ctx, NoticesRoot+p.key.String(), cluster.ResourcePath(p.key))
	if err != nil {
		return Record{}, fmt.Errorf("load notice of %s: %w", p.key, err)
	}
	notice, spec := found[0], found[1]
	if notice.Deleted {
		return Record{}, nil
	}
	if notice.Rev < spec.Created {
		notice.Value = nil
	}
	return Record{Value: notice.Value, Rev: notice.Rev}, nil
}

// SaveNotice replaces the notice that has revision rev, under the page's epoch, and returns the new revision. Unlike
// Write, it can be called again after any error.
func (p *Page) SaveNotice(ctx context.Context, rev int64, value []byte) (int64, error) {
	rev, err := p.replaceKey(ctx, cluster.Guard{Path: NoticesRoot + p.key.String(), Rev: rev}, value)
	if err != nil {
		return 0, fmt.Errorf("store notice of %s: %w", p.key, err)
	}
	return rev, nil
}
