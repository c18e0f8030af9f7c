package state

import (
	"context"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
)

// TokensRoot is the prefix of the token records, one key for each resource. They are not below state/, where the
// sources of older releases refuse keys that they don't know.
const TokensRoot = "tokens/"

// LoadTokens returns the resource's token record, or nil if there is none.
func (p *Page) LoadTokens(ctx context.Context) ([]byte, error) {
	path := TokensRoot + p.key.String()
	queued, isQueued := p.book.outbox.findLast(path) // before the read, because the op leaves the queue when it commits
	found, err := p.book.store.Read(ctx, path)
	if err != nil {
		return nil, fmt.Errorf("load tokens of %s: %w", p.key, err)
	}
	record := found[0]
	if record.Deleted {
		record = cluster.Record{}
	}
	p.tokensRev = record.Rev
	if isQueued && queued.If[0].Rev == record.Rev {
		return queued.Value, nil
	}
	return record.Value, nil
}

// SaveTokens replaces the token record under the page's epoch. Call LoadTokens first. Unlike Write, it can be called
// again after any error.
//
// If the write fails and irreplaceable is set, the Book retries it in the background, even after the claim is lost.
// That retry applies only if the record has not changed, so it never overwrites a later write of any holder.
func (p *Page) SaveTokens(ctx context.Context, value []byte, irreplaceable bool) error {
	unchanged := cluster.Guard{Path: TokensRoot + p.key.String(), Rev: p.tokensRev}
	rev, err := p.replaceKey(ctx, unchanged, value)
	if err == nil {
		p.tokensRev = rev
		return nil
	}
	if irreplaceable {
		p.book.outbox.add(cluster.Op{Path: unchanged.Path, Value: value, If: []cluster.Guard{unchanged}})
	}
	return fmt.Errorf("store tokens of %s: %w", p.key, err)
}
