package trim

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
)

// graceStarts has the start of each orphan's grace period, by digestName: the accumulated time of the ageIndex, and the
// revision of the orphan's last write. It is stored with the ageIndex, so the next holder continues the grace periods.
type graceStarts map[string]ageMarker

// orphansName is the name of the graceStarts in the resource's state.
const orphansName = "orphans"

// digestName returns 16 characters for "<kind>/<id>", so that maxOrphans entries fit into one request.
func digestName(name string) string {
	sum := sha256.Sum256([]byte(name))
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}

// encodeChange returns the change that stores g, or deletes the record if g is empty.
func (g graceStarts) encodeChange() (state.Change, error) {
	if len(g) == 0 {
		return state.Change{Name: orphansName, Delete: true}, nil
	}
	value, err := json.Marshal(g)
	return state.Change{Name: orphansName, Value: value}, err
}

// isDue reports whether a grace period that began at start has ended.
func (t *trimmer) isDue(start ageMarker) bool { return t.ages.Counted-start.At >= t.spec.Grace }

// maxTendDelay is the longest delay between two calls of tendOrphans while there are orphans. etcd must keep its
// history for that long.
const maxTendDelay = 15 * time.Second

// awaitRound blocks until every fires or ctx ends, and tends the orphans meanwhile. The delay between two calls doubles
// from 1 s, so a holder that crashes after 10 s has saved 8 s of each grace period.
func (t *trimmer) awaitRound(ctx context.Context, every <-chan time.Time) error {
	for {
		var tend <-chan time.Time
		if len(t.orphans) > 0 {
			tend = time.After(min(max(t.clock().Sub(t.startedAt), time.Second), maxTendDelay))
		}
		select {
		case <-every:
			return nil
		case <-ctx.Done():
			return nil
		case <-tend:
		}
		if err := limit.RepeatIfLate(ctx, func() error { return t.tendOrphans(ctx) }); err != nil && ctx.Err() == nil {
			return err
		}
	}
}

// tendOrphans sweeps every half grace period and when an orphan is due. It saves the progress of the grace periods.
func (t *trimmer) tendOrphans(ctx context.Context) (err error) {
	now := t.advanceAge()
	sweep := now.Sub(t.sweptAt) >= time.Duration(t.spec.Grace)/2
	for _, start := range t.orphans {
		sweep = sweep || t.isDue(start)
	}
	switch {
	case sweep:
		if err = t.sweepOrphans(ctx); err == nil {
			t.sweptAt = now
		}
	case len(t.orphans) > 0:
		err = t.forgetRecreated(ctx)
	}
	if err != nil || len(t.orphans)+len(t.savedOrphans) == 0 {
		return err
	}
	if err := t.saveAges(); !errors.Is(err, cluster.ErrRefused) { // a full store still accepts the deletions
		return err
	}
	return nil
}

// forgetRecreated drops the grace period of each orphan whose spec has changed since ages.SpecsRev, and advances that
// revision. Only etcd's history shows a resource that was put and removed again without a write of its own, so all
// grace periods are dropped if that history is compacted.
func (t *trimmer) forgetRecreated(ctx context.Context) (err error) {
	var rev int64
	if len(t.orphans) > 0 {
		rev, err = t.env.Etcd.ListChanges(ctx, specRoot, t.ages.SpecsRev, func(rec cluster.Record) {
			delete(t.orphans, digestName(rec.Path[len(specRoot):]))
		})
	}
	if errors.Is(err, lease.ErrForgotten) {
		t.env.Log.Warn("the grace period of removed resources starts again, because etcd has compacted its history", "resources", len(t.orphans))
		clear(t.orphans)
		err = nil
	}
	if rev == 0 && err == nil {
		rev, err = t.env.Etcd.Revision(ctx)
	}
	if err != nil {
		return fmt.Errorf("look for removed resources that were put again: %w", err)
	}
	t.ages.SpecsRev = rev
	return nil
}
