package trim

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/natslog"
	"github.com/drm-cluster/drm/resources/webhook"
)

// orphan describes the keys that remain of a removed resource.
type orphan struct {
	newestRev    int64           // the revision of the last write
	singleKeys   []cluster.Guard // the keys below singleRoots, with their revisions
	consumerKeys []cluster.Guard // the records of a webhook's JetStream consumers
}

// singleRoots are the prefixes below which a resource has at most one key.
var singleRoots = []string{cluster.StatusRoot, control.ReportRoot, control.AppliedRoot, state.TokensRoot, state.NoticesRoot}

// maxOrphans limits the orphans that are tracked at a time.
const maxOrphans = 10_000

// orphansPerCheck is how many orphans a sweep deletes before it looks again for resources that were put meanwhile.
const orphansPerCheck = 100

// specRoot is the prefix of all specs.
const specRoot = "resources/"

// sweepOrphans deletes the keys of removed resources that have been unchanged for the grace period.
func (t *trimmer) sweepOrphans(ctx context.Context) error {
	found, err := t.findOrphans(ctx)
	if err != nil {
		return fmt.Errorf("list the keys of removed resources: %w", err)
	}
	if err := t.forgetRecreated(ctx); err != nil {
		return err
	}
	t.advanceAge() // after both reads, so that no grace period starts before its removal
	starts := graceStarts{}
	var due []cluster.Key
	for k, l := range found {
		name := digestName(k.String())
		start, known := t.orphans[name]
		if !known || l.newestRev > start.Rev {
			start = ageMarker{At: t.ages.Counted, Rev: l.newestRev}
		}
		if starts[name] = start; t.isDue(start) {
			due = append(due, k)
		}
	}
	t.orphans = starts
	t.removals.remover = &natslog.Remover{Conns: t.env.NATS, Store: t.env.Etcd, Logger: t.env.Log}
	for i, k := range due {
		if i > 0 && i%orphansPerCheck == 0 {
			if err := t.forgetRecreated(ctx); err != nil {
				return err
			}
		}
		name := digestName(k.String())
		if _, stillDue := t.orphans[name]; !stillDue {
			continue
		}
		if err := t.deleteOrphan(ctx, k, found[k]); err != nil {
			return fmt.Errorf("delete the keys of the removed resource %s: %w", k, err)
		}
		t.startRemovals(ctx, k, found[k].consumerKeys)
		delete(t.orphans, name)
	}
	return nil
}

// findOrphans lists the keys that belong to resources without a spec.
func (t *trimmer) findOrphans(ctx context.Context) (map[cluster.Key]*orphan, error) {
	existing := newBloomFilter()
	err := forEachRecord(ctx, t.env.Etcd, lease.Range{Below: specRoot, KeysOnly: true}, func(rec cluster.Record) { existing.add(rec.Path[len(specRoot):]) })
	if err != nil {
		return nil, err
	}
	found := map[cluster.Key]*orphan{}
	for _, root := range append([]string{"state/", "asks/"}, singleRoots...) {
		err := forEachRecord(ctx, t.env.Etcd, lease.Range{Below: root, KeysOnly: true}, func(rec cluster.Record) {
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
			if !isLossRecord(k, rec.Path) {
				l.newestRev = max(l.newestRev, rec.Rev)
			}
			if slices.Contains(singleRoots, root) {
				l.singleKeys = append(l.singleKeys, cluster.Guard{Path: rec.Path, Rev: rec.Rev})
			} else if isConsumerRecord(k, rec.Path) {
				l.consumerKeys = append(l.consumerKeys, cluster.Guard{Path: rec.Path, Rev: rec.Rev})
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// deleteOrphan deletes the keys of the removed resource k, unless it has been put again or is still claimed. A
// webhook's cursor is deleted in the first transaction: a webhook that is put again meanwhile starts afresh, and also
// delivers the entries that remain. The records of its JetStream consumers are left to startRemovals.
func (t *trimmer) deleteOrphan(ctx context.Context, k cluster.Key, l *orphan) error {
	var ops []cluster.Op
	deleted := 0
	commit := func() error {
		done, err := t.commitDeletions(ctx, ops)
		ops, deleted = nil, deleted+done
		return err
	}
	add := func(path string, rev int64) (err error) {
		if isConsumerRecord(k, path) {
			return nil
		}
		ops = append(ops, cluster.Op{Path: path, Delete: true, If: t.guardOrphan(k, cluster.Guard{Path: path, Rev: rev})})
		if len(ops) == cluster.MaxCommit {
			err = commit()
		}
		return err
	}
	var err error
	if k.Kind == webhook.Kind && len(l.consumerKeys) == 0 {
		err = t.warnOfUnrecordedConsumer(ctx, k)
	}
	for _, key := range l.singleKeys {
		err = cmp.Or(err, add(key.Path, key.Rev))
	}
	for _, root := range []string{cluster.StatePath(k, ""), cluster.AskPath(k, "")} {
		if err != nil {
			return err
		}
		err = t.env.Etcd.List(ctx, lease.Range{Below: root, KeysOnly: true}, func(b cluster.Batch) error {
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
		t.env.Log.Info("deleted the keys of a removed resource", "kind", k.Kind, "resource", k.ID, "keys", deleted)
	}
	return err
}

// guardOrphan returns the guards for a change to a key of the removed resource k.
func (t *trimmer) guardOrphan(k cluster.Key, key cluster.Guard) []cluster.Guard {
	return []cluster.Guard{t.fence(), key, {Path: cluster.ResourcePath(k)}, {Path: cluster.ClaimPath(k)}}
}

// bloomFilter is a set of strings in constant memory (Burton H. Bloom, Space/Time Trade-offs in Hash Coding with
// Allowable Errors, 1970). It has false positives, more as it fills. Each filter has its own seed and thus different
// ones, so it suits cases where a false positive only postpones work.
type bloomFilter struct {
	seed maphash.Seed
	bits []uint64
}

const (
	// bloomBits is the size of a filter. With a million members, about one lookup in 400 is a false positive.
	bloomBits   = 1 << 24
	bloomHashes = 4
)

func newBloomFilter() *bloomFilter {
	return &bloomFilter{maphash.MakeSeed(), make([]uint64, bloomBits/64)}
}

func (f *bloomFilter) add(text string) {
	for _, at := range f.bitPositions(text) {
		f.bits[at/64] |= 1 << (at % 64)
	}
}

func (f *bloomFilter) mayContain(text string) bool {
	for _, at := range f.bitPositions(text) {
		if f.bits[at/64]&(1<<(at%64)) == 0 {
			return false
		}
	}
	return true
}

// bitPositions returns the indexes of the bits for text.
func (f *bloomFilter) bitPositions(text string) (all [bloomHashes]uint64) {
	hash := maphash.String(f.seed, text)
	step := hash>>32 | 1
	for i := range all {
		all[i] = (hash + uint64(i)*step) % bloomBits
	}
	return all
}
