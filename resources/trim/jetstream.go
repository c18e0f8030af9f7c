package trim

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/internal/natslog"
	"github.com/drm-cluster/drm/resources/webhook"
)

// maxRemovals is how many JetStream consumers a run deletes at a time.
const maxRemovals = 32

// removals deletes the JetStream consumers of removed webhooks beside a run's other work, which must not wait for NATS.
// The record of a consumer outlives the rest of its webhook's state until then. After a failure it is therefore an
// orphan again, and the next attempt follows after another grace period.
type removals struct {
	remover *natslog.Remover // of the current sweep
	slots   chan struct{}
	cancels sync.Map // the context.CancelFunc of each removal in progress, by the path of its record
	group   sync.WaitGroup
}

// start calls remove on another goroutine once a slot is free, unless the removal of path is in progress.
func (r *removals) start(ctx context.Context, path string, remove func(context.Context)) {
	if _, busy := r.cancels.Load(path); busy {
		return
	}
	if r.slots == nil {
		r.slots = make(chan struct{}, maxRemovals)
	}
	ctx, cancel := context.WithCancel(ctx)
	r.cancels.Store(path, cancel)
	r.group.Go(func() {
		defer r.cancels.Delete(path)
		defer cancel()
		r.slots <- struct{}{}
		defer func() { <-r.slots }()
		remove(ctx)
	})
}

// stop cancels all removals, and waits for them.
func (r *removals) stop() {
	for _, cancel := range r.cancels.Range {
		cancel.(context.CancelFunc)()
	}
	r.group.Wait()
}

// isConsumerRecord reports whether path is the key of a natslog.ConsumerRecord of the resource k.
func isConsumerRecord(k cluster.Key, path string) bool {
	return k.Kind == webhook.Kind && strings.HasPrefix(path, cluster.StatePath(k, natslog.ConsumersDir))
}

// startRemovals starts to delete the consumers of the removed webhook k. records has the keys of their records.
func (t *trimmer) startRemovals(ctx context.Context, k cluster.Key, records []cluster.Guard) {
	remover := t.removals.remover
	for _, key := range records {
		t.removals.start(ctx, key.Path, func(ctx context.Context) {
			if err := t.removeConsumer(ctx, remover, k, key); err != nil && ctx.Err() == nil && !errors.Is(err, natslog.ErrNeeded) {
				t.env.Log.Warn("the record of a JetStream consumer can't be deleted; retrying", "kind", k.Kind, "resource", k.ID, "err", err)
			}
		})
	}
}

// removeConsumer deletes the consumer of the record at key, and then the record. It counts a failure in the record.
func (t *trimmer) removeConsumer(ctx context.Context, remover *natslog.Remover, k cluster.Key, key cluster.Guard) error {
	op := cluster.Op{Path: key.Path, Delete: true, If: t.guardOrphan(k, key)}
	found, err := t.env.Etcd.Read(ctx, key.Path)
	if err != nil {
		return err
	}
	var r natslog.ConsumerRecord
	if json.Unmarshal(found[0].Value, &r) == nil {
		err = remover.Remove(ctx, k, r, func() error { return t.checkGuards(ctx, op.If) })
	}
	if errors.Is(err, natslog.ErrNeeded) || ctx.Err() != nil {
		return err
	}
	r.Attempts++
	if err != nil && r.Attempts < natslog.MaxRemovalAttempts {
		value, err := json.Marshal(r)
		if err != nil {
			return err
		}
		op.Delete, op.Value = false, value
	}
	_, err = t.env.Etcd.Commit(ctx, []cluster.Op{op})
	return err
}

// checkGuards returns natslog.ErrNeeded unless all guards are known to hold.
func (t *trimmer) checkGuards(ctx context.Context, guards []cluster.Guard) error {
	answer, err := t.env.Etcd.Commit(ctx, []cluster.Op{{If: guards, Read: []string{guards[0].Path}}})
	if err != nil || !answer.Results[0].Done {
		return errors.Join(natslog.ErrNeeded, err)
	}
	return nil
}
