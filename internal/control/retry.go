package control

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// retryEventsTimeout is how long the holder may take to accept the retry of waiting events.
const retryEventsTimeout = 10 * time.Second

// Retry is the result of retrying one resource.
type Retry struct {
	Key     cluster.Key `json:"-"`
	Retried bool        `json:"retried"`
	Status  *Status     `json:"status"`           // nil: the resource was not in trouble
	Events  int         `json:"events,omitempty"` // waiting events that are sent now
}

// Retry has a resource that is in trouble tried again now. One that is not in trouble retries its waiting events, if
// its kind has such. The error may be cluster.ErrNoResource.
func (c *Client) Retry(ctx context.Context, key cluster.Key) (Retry, error) {
	status, err := cluster.Retry(ctx, c.cfg.Store.Commit, key)
	if err != nil {
		return Retry{}, err
	}
	if status != nil {
		return Retry{Key: key, Retried: status.Retriable(), Status: newStatus(*status)}, nil
	}
	events, err := c.retryEvents(ctx, key)
	return Retry{Key: key, Retried: events > 0, Events: events}, err
}

func (c *Client) retryEvents(ctx context.Context, key cluster.Key) (int, error) {
	retry := c.cfg.Kind(key.Kind).Retry
	if retry == nil {
		return 0, nil
	}
	if claim, err := c.read(ctx, cluster.ClaimPath(key)); err != nil || claim[0].Deleted {
		return 0, err // only a holder can retry
	}
	ctx, cancel := context.WithTimeout(ctx, retryEventsTimeout)
	defer cancel()
	return retry(ctx, key.ID)
}

// RetryAll retries every resource that is in trouble, of one kind or of all if kind is empty, and returns those that it
// retried, also after an error.
func (c *Client) RetryAll(ctx context.Context, kind string) (retried []Retry, err error) {
	records, err := c.ListRecords(ctx, kind, false)
	if err != nil {
		return nil, err
	}
	for _, key := range slices.SortedFunc(maps.Keys(records.statuses), cluster.Key.Compare) {
		if !records.statuses[key].Retriable() {
			continue
		}
		result, err := c.Retry(ctx, key)
		if err != nil && !errors.Is(err, cluster.ErrNoResource) {
			return retried, err
		}
		if result.Retried {
			retried = append(retried, result)
		}
	}
	return retried, nil
}
