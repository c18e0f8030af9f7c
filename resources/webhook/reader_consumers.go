package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/natslog"
)

// removalDelay is the delay before a run's second attempt to delete the consumer of an earlier source. The first may
// still find the pull of the previous run. Each further delay is twenty times as long.
const removalDelay = 3 * time.Second

// consumerRecords is what a reader knows about the webhook's JetStream consumers.
type consumerRecords struct {
	owner   string                            // see natslog.ConsumerRecord; the same in all records
	earlier map[string]natslog.ConsumerRecord // of earlier sources, by name, until their removal starts
	removed chan string                       // the names of the records to delete
	cancel  context.CancelFunc                // ends the removals; nil until they start
}

// restore loads the records from a webhook's state. A malformed one is left to trim.
func (c *consumerRecords) restore(records []state.Record) {
	for _, rec := range records {
		var r natslog.ConsumerRecord
		if !strings.HasPrefix(rec.Name, natslog.ConsumersDir) || json.Unmarshal(rec.Value, &r) != nil {
			continue
		}
		if c.earlier == nil {
			c.earlier = map[string]natslog.ConsumerRecord{}
		}
		c.earlier[rec.Name], c.owner = r, r.Owner
	}
}

// recordConsumer stores the record of the spec's consumer, if it has one. It must be called before the first read,
// which creates that consumer.
func (r *reader) recordConsumer(spec []byte) error {
	if r.stream == nil {
		r.startRemovals()
		return nil
	}
	c := &r.consumers
	c.owner = cmp.Or(c.owner, rand.Text())
	record := natslog.NewConsumerRecord(r.claim.Key, spec, c.owner)
	name, value := record.Name(), mustMarshal(record)
	stored := c.earlier[name]
	delete(c.earlier, name)
	if bytes.Equal(value, mustMarshal(stored)) {
		return nil
	}
	return r.runState.Write(r.claim.Held, state.Change{Name: name, Value: value})
}

// startRemovals starts to delete the consumers of earlier sources. It is called once the spec's source has been read,
// so that a mistyped source doesn't make the earlier stream discard the webhook's messages.
func (r *reader) startRemovals() {
	c := &r.consumers
	if len(c.earlier) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(r.ctx)
	c.removed, c.cancel = make(chan string, len(c.earlier)), cancel
	for name, record := range c.earlier {
		r.group.Go(func() {
			if r.removeConsumer(ctx, record); ctx.Err() == nil {
				c.removed <- name
			}
		})
	}
	c.earlier = nil
}

// removeConsumer tries to delete a consumer until that succeeds, the attempts are used up, or ctx ends.
func (r *reader) removeConsumer(ctx context.Context, record natslog.ConsumerRecord) {
	for delay := removalDelay; ; delay *= 20 {
		remover := natslog.Remover{Conns: r.env.NATS, Store: r.env.Batcher.Store(), Logger: r.env.Log, Successor: r.stream}
		err := remover.Remove(ctx, r.claim.Key, record, func() error { return fence.Cause(r.claim.Held) })
		record.Attempts++
		if err == nil || record.Attempts >= natslog.MaxRemovalAttempts || fence.Wait(ctx, delay) != nil {
			return
		}
	}
}
