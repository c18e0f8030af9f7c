package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/state"
)

// Errors that whoever operates branches on.
var (
	ErrNoEvent = errors.New("no such event")
	// ErrWrong: the request makes no sense.
	ErrWrong = errors.New("this can't be asked of a webhook")
	// ErrRefused: the holder says why it can't be done.
	ErrRefused = errors.New("its holder did not do it")
)

// Operator shows what became of the events of webhooks, and asks holders to send or forget some. It needs nothing but
// the store, so it works from anywhere. All methods may be called concurrently.
type Operator struct{ store *lease.Store }

// NewOperator returns an Operator.
func NewOperator(store *lease.Store) *Operator { return &Operator{store} }

// Look returns the state of a webhook's deliveries; cluster.ErrNoResource if there is neither such a webhook nor any
// state.
func (o *Operator) Look(ctx context.Context, id string) (Deliveries, error) {
	d, err := o.loadDeliveries(ctx, id)
	if err != nil {
		return d, err
	}
	if len(d.Topics) > 0 {
		d.Backlog = new(int)
	}
	err = events.List(ctx, o.store, d.Topics, func(l events.Listed) error {
		if l.At.Compare(d.position) > 0 {
			*d.Backlog++
		}
		return nil
	})
	return d, err
}

// loadDeliveries is Look without the backlog.
func (o *Operator) loadDeliveries(ctx context.Context, id string) (Deliveries, error) {
	l, err := o.loadLedger(ctx, id)
	return newDeliveries(l), err
}

// loadLedger reads a webhook's ledger; the error is cluster.ErrNoResource if there is neither that nor a spec.
func (o *Operator) loadLedger(ctx context.Context, id string) (ledger, error) {
	k := cluster.Key{Kind: Kind, ID: id}
	records, err := state.Load(ctx, o.store, k)
	if err != nil {
		return ledger{}, err
	}
	l, err := parseLedger(records)
	if err == nil && len(records) == 0 {
		var spec []cluster.Record
		if spec, err = o.store.Read(ctx, cluster.ResourcePath(k)); err == nil && spec[0].Deleted {
			err = fmt.Errorf("look at %s: %w", k, cluster.ErrNoResource)
		}
	}
	return l, err
}

// Retry asks for another attempt at everything that waits, and returns how many events that are. It blocks as Carry
// does, unless nothing waits.
func (o *Operator) Retry(ctx context.Context, id string) (n int, err error) {
	p, err := o.Plan(ctx, id, Replay, Choice{All: Waiting})
	if err != nil || len(p.Events) == 0 {
		return 0, err
	}
	return o.Carry(ctx, p)
}

// Carry asks the holder to do what is planned, and returns for how many events it was done; when a part of the log is
// read again, that isn't known. It blocks until all is on record or ctx ends. Then the error is state.ErrUnanswered and
// says who holds the webhook. ErrRefused comes with the holder's reason. What was done before an error stays done.
func (o *Operator) Carry(ctx context.Context, p *Plan) (done int, err error) {
	k := cluster.Key{Kind: Kind, ID: p.id}
	for _, a := range p.asks {
		rev, err := state.Request(ctx, o.store, k, a)
		if err != nil {
			return done, err
		}
		result, err := o.readAskResult(ctx, k, rev)
		switch {
		case err != nil:
			return done, err
		case result.Error != "":
			return done, fmt.Errorf("%w: %s", ErrRefused, result.Error)
		}
		done += result.Events
	}
	return done, nil
}

// readAskResult reads the holder's result for an ask.
func (o *Operator) readAskResult(ctx context.Context, k cluster.Key, rev int64) (askResult, error) {
	found, err := o.store.Read(ctx, cluster.StatePath(k, cursorName))
	if err != nil {
		return askResult{}, fmt.Errorf("read what was done with %s: %w", k, err)
	}
	var c cursor
	if err := json.Unmarshal(found[0].Value, &c); !found[0].Deleted && err == nil {
		for _, a := range c.Answers {
			if a.Rev == rev {
				return a, nil
			}
		}
	}
	return askResult{}, fmt.Errorf("read what was done with %s: its holder has deleted what was asked and tells nothing of it; look at it again", k)
}
