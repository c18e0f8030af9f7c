package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// Retry is the result of retrying one resource.
type Retry struct {
	Key     cluster.Key `json:"-"`
	Retried bool        `json:"retried"`
	Status  *Status     `json:"status"`           // nil: the resource was not in trouble
	Events  int         `json:"events,omitempty"` // waiting events that are sent now
}

// Retry makes a troubled resource try again now, and restarts one that is done. Any other resource retries its waiting
// events, if its kind has any. The error may be cluster.ErrNoResource or ErrNotRestartable.
func (c *Client) Retry(ctx context.Context, key cluster.Key) (Retry, error) {
	result, err := c.retryUnlessDone(ctx, key)
	if err != nil || !result.WasDone() {
		return result, err
	}
	r, _, err := c.Detail(ctx, key, nil, 0)
	if err != nil || r.Phase != Done && r.Holder != "" { // the status is that of an earlier spec
		return Retry{Key: key}, err
	}
	_, err = c.Restart(ctx, key)
	result.Retried = err == nil
	return result, err
}

// WasDone reports whether the resource had finished its work.
func (r Retry) WasDone() bool { return r.Status != nil && r.Status.State == stateDone }

// retryUnlessDone is Retry, except that it leaves a resource that is done alone.
func (c *Client) retryUnlessDone(ctx context.Context, key cluster.Key) (Retry, error) {
	status, err := cluster.Retry(ctx, c.cfg.Store.Commit, key)
	if err != nil {
		return Retry{}, err
	}
	if status != nil {
		return Retry{Key: key, Retried: status.Retriable(), Status: c.withLastLine(newStatus(*status))}, nil
	}
	events, err := c.retryEvents(ctx, key)
	return Retry{Key: key, Retried: events > 0, Events: events}, err
}

// retryEvents calls the kind's Retry hook if the resource has a holder, and returns the number of retried events.
func (c *Client) retryEvents(ctx context.Context, key cluster.Key) (int, error) {
	retry := c.cfg.Kind(key.Kind).Retry
	if retry == nil {
		return 0, nil
	}
	if claim, err := c.readPaths(ctx, cluster.ClaimPath(key)); err != nil || claim[0].Deleted {
		return 0, err // only a holder can retry
	}
	return retry(ctx, key.ID)
}

// RetryAll retries every resource that is in trouble, of one kind or of all if kind is empty, and returns those that it
// retried, also after an error. It never repeats work that is done.
func (c *Client) RetryAll(ctx context.Context, kind string) (retried []Retry, err error) {
	records, err := c.ListRecords(ctx, kind, false)
	if err != nil {
		return nil, err
	}
	for _, key := range slices.SortedFunc(maps.Keys(records.statuses), cluster.Key.Compare) {
		if !records.statuses[key].Retriable() {
			continue
		}
		result, err := c.retryUnlessDone(ctx, key)
		if err != nil && !errors.Is(err, cluster.ErrNoResource) {
			return retried, err
		}
		if result.Retried {
			retried = append(retried, result)
		}
	}
	return retried, nil
}

const (
	// RestartTimeout is how long a run may take to stop, unless it reports StateStopping. It is below the HTTP server's
	// write timeout.
	RestartTimeout = 25 * time.Second
	// StateStopping is the reported state of a command in its grace period, and of a feed that delivers its buffer.
	StateStopping = "stopping"
	// restartPoll is the interval at which Restart reads the claim.
	restartPoll = 100 * time.Millisecond
	// restartResend is the interval at which Restart repeats its request, which a holder ignores until the run has
	// started.
	restartResend = 2 * time.Second
)

// ErrNotRestartable means that a resource has no holder that could restart it, or no valid spec.
var ErrNotRestartable = errors.New("can't be restarted")

// Restart identifies the run that follows a restart.
type Restart struct {
	Node  string `json:"node"`
	Epoch int64  `json:"epoch,string"`
}

// Restart stops a resource gracefully, as a changed spec does, and returns when it is claimed under a new epoch. A
// resource that is done runs again. The error may be cluster.ErrNoResource or ErrNotRestartable.
func (c *Client) Restart(ctx context.Context, key cluster.Key) (Restart, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(RestartTimeout, func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()
	r, _, err := c.Detail(ctx, key, nil, 0)
	if err == nil {
		err = checkRestartable(&r)
	}
	if err == nil && r.Phase == Troubled { // it may have no run: this ends its backoff or quarantine
		_, err = cluster.Retry(ctx, c.cfg.Store.Commit, key)
	}
	if err != nil {
		return Restart{}, err
	}
	next, err := c.requestRestart(ctx, &r, timeout)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("node %s has not confirmed the restart, which may still happen; see drm describe %s", r.Holder, key)
	}
	if err != nil {
		return Restart{}, fmt.Errorf("restart %s: %w", key, err)
	}
	return next, nil
}

// checkRestartable returns ErrNotRestartable, with the reason, unless r has a valid spec and a holder.
func checkRestartable(r *Resource) error {
	refuse := func(reason string) error { return fmt.Errorf("%s %w: %s", r.Key, ErrNotRestartable, reason) }
	switch {
	case r.Holder == "":
		return refuse("no node holds it; see drm explain " + r.Key.String())
	case r.RecordedState == stateInvalid:
		return refuse("its newest spec is invalid: " + r.Error)
	}
	return nil
}

// requestRestart writes a restart request and waits until the claim is newer than that of before. The request affects
// only a claim that is older than itself, so it is harmless if it can't be deleted afterwards.
func (c *Client) requestRestart(ctx context.Context, before *Resource, timeout *time.Timer) (Restart, error) {
	key, epoch := before.Key, before.Epoch
	claimPath, path := cluster.ClaimPath(key), cluster.AskPath(key, "restart")
	defer func() {
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_, _ = c.cfg.Store.Commit(cleanup, []cluster.Op{{Path: path, Delete: true}})
	}()
	for sent := (time.Time{}); ; {
		if time.Since(sent) >= restartResend {
			request := cluster.Op{If: []cluster.Guard{{Path: claimPath, Rev: epoch}}, Path: path, Value: []byte(`{"do":"restart"}`)}
			if _, err := c.commitWrites(ctx, request); err != nil {
				return Restart{}, err
			}
			sent = time.Now()
		}
		if err := times.Sleep(ctx, restartPoll); err != nil {
			return Restart{}, err
		}
		r, _, err := c.Detail(ctx, key, nil, 0)
		if before.Phase == Done && r.Status != nil && r.Status.Since.Equal(before.Status.Since) {
			epoch = max(epoch, r.Epoch) // the resource is still done, and may have moved
		}
		if err != nil || r.Epoch > epoch {
			return Restart{r.Holder, r.Epoch}, err
		}
		if r.isStopping() {
			timeout.Reset(RestartTimeout)
		}
	}
}
