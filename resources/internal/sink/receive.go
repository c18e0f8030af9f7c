package sink

import (
	"context"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// receiveSpec is the spec of a sink of type "receive". Package cluster places such a resource only on nodes that have
// cluster.ReceiveLabel.
type receiveSpec struct{ commonSpec }

func defaultReceive() *receiveSpec { return &receiveSpec{defaultCommon(metrics.SinkReceive, 1000)} }

func (s *receiveSpec) check() error {
	if s.Format == formatRaw {
		return specs.Invalid("format", "has no effect on this sink: Receive gets the unchanged data and its metadata")
	}
	return nil
}

func (s *receiveSpec) open(to Sink) target {
	if to.set.receive == nil {
		return receiveTarget(func(context.Context, Message) error { return errNoReceive })
	}
	return to.set.receive
}

// findCallback returns the target for the program's callback, or nil if it has none.
func (o *Options) findCallback() target {
	switch {
	case o.ReceiveBatch != nil:
		return receiveBatchTarget(o.ReceiveBatch)
	case o.Receive != nil:
		return receiveTarget(o.Receive)
	}
	return nil
}

var errNoReceive = errors.New("this node has no Receive callback; remove its label " + cluster.ReceiveLabel)

// receiveTarget passes messages to the program's callback, one at a time. After an error or a panic the message is
// retried. A permanent error refuses the message.
type receiveTarget func(context.Context, Message) error

// send implements target. It stops at the first message for which the callback fails.
func (t receiveTarget) send(ctx context.Context, batch []Message) error {
	pacer := limit.NewPacer(ctx)
	for i, m := range batch {
		pacer.Pace(ctx)
		err := fence.Cause(ctx)
		if err == nil {
			err = callback.Call("Receive", func() error { return t(ctx, m) })
		}
		if err == nil {
			continue
		}
		err = fmt.Errorf("receive %s of %s: %w", m.ID, m.Source, err)
		if cluster.IsPermanent(err) {
			return &refusalError{messages: batch[i : i+1 : i+1], untried: batch[i+1:], err: err}
		}
		return &partialError{messages: batch[i : i+1], untried: batch[i+1:], err: batchError{err}}
	}
	return nil
}

func (receiveTarget) close() {}

// receiveBatchTarget passes whole batches to the program's callback.
type receiveBatchTarget func(context.Context, []Message) error

// send implements target.
func (t receiveBatchTarget) send(ctx context.Context, batch []Message) error {
	err := callback.Call("ReceiveBatch", func() error { return t(ctx, batch) })
	if err == nil {
		return nil
	}
	err = fmt.Errorf("receive the batch that begins with %s of %s: %w", batch[0].ID, batch[0].Source, err)
	if !cluster.IsPermanent(err) {
		return batchError{err}
	}
	return &refusalError{err: err}
}

func (receiveBatchTarget) close() {}
