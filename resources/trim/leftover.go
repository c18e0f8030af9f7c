package trim

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/state"
)

// orphan is what is kept of a resource that is not there.
type orphan struct {
	firstSeenAt cluster.Instant // it was first seen so
	newestRev   int64           // revision of what was written last
	singleKeys  []cluster.Guard // its keys below singleRoots, with their revisions
}

// singleRoots are where a resource has at most one key.
var singleRoots = []string{cluster.StatusRoot, control.ReportRoot, control.AppliedRoot, state.TokensRoot, state.NoticesRoot}

// maxOrphans is how many resources that are not there are remembered at a time.
const maxOrphans = 10_000

// sweepOrphans deletes what is kept of resources that have not been there for the time of grace.
func (h *trimmer) sweepOrphans(ctx context.Context, now cluster.Instant) error {
	found, err := h.findOrphans(ctx)
	if err != nil {
		return fmt.Errorf("look for what is kept of removed resources: %w", err)
	}
	for k, l := range found {
		l.firstSeenAt = now
		if before, known := h.orphans[k]; known && before.newestRev == l.newestRev {
			l.firstSeenAt = before.firstSeenAt
		}
		if now.Sub(l.firstSeenAt) >= time.Duration(h.spec.Grace) {
			if err := h.deleteOrphan(ctx, k, l); err != nil {
				return fmt.Errorf("delete what is kept of %s, which was removed: %w", k, err)
			}
			delete(found, k)
		}
	}
	h.orphans = found
	return nil
}

// findOrphans finds what is kept of resources that are not there.
func (h *trimmer) findOrphans(ctx context.Context) (map[cluster.Key]*orphan, error) {
	const specs = "resources/"
	existing := newBloomFilter()
	err := forEachRecord(ctx, h.store, lease.Range{Below: specs, KeysOnly: true}, func(rec cluster.Record) { existing.add(rec.Path[len(specs):]) })
	if err != nil {
		return nil, err
	}
	found := map[cluster.Key]*orphan{}
	for _, root := range append([]string{"state/", "asks/"}, singleRoots...) {
		err := forEachRecord(ctx, h.store, lease.Range{Below: root, KeysOnly: true}, func(rec cluster.Record) {
			kind, rest, _ := strings.Cut(rec.Path[len(root):], "/")
			id, _, _ := strings.Cut(rest, "/")
			k := cluster.Key{Kind: kind, ID: id}
			l := found[k]
			switch {
			case l == nil && (len(found) == maxOrphans || existing.mayContain(k.String())):
				return
			case l == nil:
				l = &orphan{}
				found[k] = l
			}
			l.newestRev = max(l.newestRev, rec.Rev)
			if slices.Contains(singleRoots, root) {
				l.singleKeys = append(l.singleKeys, cluster.Guard{Path: rec.Path, Rev: rec.Rev})
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// deleteOrphan deletes what is kept of a resource, unless that is put again or somebody holds it still. The cursor of a
// webhook goes with the first: one that is put again meanwhile begins anew, and delivers what is left beside.
func (h *trimmer) deleteOrphan(ctx context.Context, k cluster.Key, l *orphan) error {
	var ops []cluster.Op
	deleted := 0
	commit := func() error {
		done, err := h.commitDeletions(ctx, ops)
		ops, deleted = nil, deleted+done
		return err
	}
	add := func(path string, rev int64) (err error) {
		ops = append(ops, cluster.Op{Path: path, Delete: true, If: []cluster.Guard{
			h.fence(), {Path: path, Rev: rev}, {Path: cluster.ResourcePath(k)}, {Path: cluster.ClaimPath(k)},
		}})
		if len(ops) == cluster.MaxCommit {
			err = commit()
		}
		return err
	}
	var err error
	for _, key := range l.singleKeys {
		err = cmp.Or(err, add(key.Path, key.Rev))
	}
	for _, root := range []string{cluster.StatePath(k, ""), cluster.AskPath(k, "")} {
		if err != nil {
			return err
		}
		err = h.store.List(ctx, lease.Range{Below: root, KeysOnly: true}, func(b cluster.Batch) error {
			for _, rec := range b.Records {
				if err := add(rec.Path, rec.Rev); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err == nil {
		err = commit()
	}
	if deleted > 0 {
		h.logger.Info("deleted what was kept of a resource that was removed", "kind", k.Kind, "resource", k.ID, "keys", deleted)
	}
	return err
}

// bloomFilter is a set of texts that takes the same memory however many there are. It may take one for a member that is none,
// the more often the more there are, and each set errs about others: so it is good for where that only puts something
// off. It is a Bloom filter (Burton H. Bloom, Space/Time Trade-offs in Hash Coding with Allowable Errors, 1970).
type bloomFilter struct {
	seed maphash.Seed
	bits []uint64
}

const (
	// bloomBits is the size of a set: with a million members it errs about one in 400 that are none.
	bloomBits   = 1 << 24
	bloomHashes = 4
)

func newBloomFilter() *bloomFilter {
	return &bloomFilter{maphash.MakeSeed(), make([]uint64, bloomBits/64)}
}

func (n *bloomFilter) add(text string) {
	for _, at := range n.bitPositions(text) {
		n.bits[at/64] |= 1 << (at % 64)
	}
}

func (n *bloomFilter) mayContain(text string) bool {
	for _, at := range n.bitPositions(text) {
		if n.bits[at/64]&(1<<(at%64)) == 0 {
			return false
		}
	}
	return true
}

// bitPositions are the bits of a text.
func (n *bloomFilter) bitPositions(text string) (all [bloomHashes]uint64) {
	hash := maphash.String(n.seed, text)
	step := hash>>32 | 1
	for i := range all {
		all[i] = (hash + uint64(i)*step) % bloomBits
	}
	return all
}
