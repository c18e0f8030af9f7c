package state

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
)

// outbox holds the asks and token records that runs have left for the next holders, until etcd has them.
type outbox struct {
	mu     sync.Mutex
	ops    []cluster.Op
	filled chan struct{} // has room for one signal
}

// AskNextHolder queues an ask for the node that holds the resource next. The ask needs no claim, so a run that has lost
// its claim can still pass on what it knows. The Book retries until etcd takes the ask or Run ends; it may arrive twice.
// AskNextHolder doesn't block. Call it at most once for each page.
func (p *Page) AskNextHolder(value []byte) {
	p.book.outbox.add(cluster.Op{Path: cluster.AskPath(p.key, fmt.Sprintf("epoch-%d", p.claim.Rev)), Value: value})
}

func (o *outbox) add(op cluster.Op) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ops = append(o.ops, op)
	select {
	case o.filled <- struct{}{}:
	default:
	}
}

// findLast returns the newest queued op for a path.
func (o *outbox) findLast(path string) (cluster.Op, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, op := range slices.Backward(o.ops) {
		if op.Path == path {
			return op, true
		}
	}
	return cluster.Op{}, false
}

// peek returns the oldest ops that fit into one request, in which etcd allows each key once.
func (o *outbox) peek() []cluster.Op {
	o.mu.Lock()
	defer o.mu.Unlock()
	size := 0
	for i, op := range o.ops {
		duplicate := slices.ContainsFunc(o.ops[:i], func(before cluster.Op) bool { return before.Path == op.Path })
		if size += len(op.Value); duplicate || i == cluster.MaxCommit || i > 0 && size > maxBytes {
			return o.ops[:i:i]
		}
	}
	return o.ops[:len(o.ops):len(o.ops)]
}

// sendOutbox commits the queued ops until ctx ends.
func (b *Book) sendOutbox(ctx context.Context) {
	o := &b.outbox
	for ctx.Err() == nil {
		ops := o.peek()
		if len(ops) == 0 {
			select {
			case <-o.filled:
			case <-ctx.Done():
			}
			continue
		}
		if _, err := b.store.Commit(ctx, ops); err != nil {
			_ = times.Pause(ctx, maxPause/4) // the node logs that etcd is away
			continue
		}
		o.mu.Lock()
		o.ops = append([]cluster.Op(nil), o.ops[len(ops):]...)
		o.mu.Unlock()
	}
}
