package sink

import (
	"context"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/resources"
)

// receiveSpec is {"type": "receive", …}. Package cluster places such a resource only on nodes that have
// cluster.ReceiveLabel.
type receiveSpec struct{ common }

func defaultReceive() *receiveSpec { return &receiveSpec{defaultCommon(resources.SinkReceive, 1000)} }

func (s *receiveSpec) check() error {
	if s.Format != formatCloudEvents {
		return resources.Wrong("format", "has no effect on this sink: Receive gets the data as it came, and its metadata beside it")
	}
	return nil
}

func (s *receiveSpec) open(set *Set) target {
	if set.receive == nil {
		return receiveTarget(func(context.Context, Message) error { return errNoReceive })
	}
	return receiveTarget(set.receive)
}

var errNoReceive = errors.New("this node has no Receive callback; remove its label " + cluster.ReceiveLabel)

// receiveTarget passes messages to a callback of the program, one after the other. An error or a panic has the message sent
// again; a permanent error refuses it.
type receiveTarget func(context.Context, Message) error

func (f receiveTarget) send(ctx context.Context, batch []Message) error {
	for i, m := range batch {
		err := resources.Cause(ctx)
		if err == nil {
			err = callback.Call("Receive", func() error { return f(ctx, m) })
		}
		if err == nil {
			continue
		}
		err = fmt.Errorf("receive %s of %s: %w", m.ID, m.Source, err)
		if cluster.IsPermanent(err) {
			return &refusal{messages: batch[i : i+1 : i+1], untried: batch[i+1:], err: err}
		}
		return &rest{messages: batch[i:], err: err}
	}
	return nil
}

func (receiveTarget) close() {}
