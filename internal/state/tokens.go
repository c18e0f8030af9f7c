package state

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

// TokensRoot is the prefix of the token records, one key for each resource.
const TokensRoot = "tokens/"

// LoadTokens returns the resource's token record, or nil if there is none.
func (s *RunState) LoadTokens(ctx context.Context) ([]byte, error) {
	path := TokensRoot + s.key.String()
	queued, isQueued := s.batcher.outbox.findLast(path) // before the read, because the op leaves the queue when it commits
	found, err := s.batcher.read(ctx, path)
	if err != nil {
		return nil, fmt.Errorf("load tokens of %s: %w", s.key, err)
	}
	record := found[0]
	if record.Deleted {
		record = cluster.Record{}
	}
	s.tokensRev = record.Rev
	if isQueued && queued.If[0].Rev == record.Rev {
		return queued.Value, nil
	}
	return record.Value, nil
}

// probeSize is the size of the value that ProbeTokens offers, which etcd counts against its quota.
const probeSize = 4 << 10

// probeTimeout limits the wait of a probe behind the requests in flight, and its own request.
const probeTimeout = 10 * time.Second

var errProbeTimeout = fmt.Errorf("etcd has accepted no write within %s: %w", probeTimeout, context.DeadlineExceeded)

// ProbeTokens returns the error that SaveTokens would return now, for example because etcd is full, a permission is
// missing or the claim is lost.
//
// It sends a write whose guard never holds, for which etcd still checks its alarms, its quota and the permissions. A
// real write would change the record's revision, and so cancel the background retry of a former holder. The
// write waits in the Batcher's queue behind the token records, so its success also shows that the record would be
// stored promptly.
func (s *RunState) ProbeTokens(ctx context.Context) error {
	release, err := s.batcher.probes.Acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	return limit.RepeatIfLate(ctx, func() error { return s.sendProbe(ctx) })
}

func (s *RunState) sendProbe(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, errProbeTimeout)
	defer cancel()
	never := cluster.Guard{Path: TokensRoot + s.key.String(), Rev: math.MaxInt64}
	// The read keeps the store from trying a flat transaction first, which this guard would fail.
	_, err := s.batcher.submit(ctx, s.newReplacement(rankProbe, never, cluster.Op{Path: never.Path, Read: []string{s.claim.Path}}))
	if errors.Is(err, ErrUnknownOutcome) {
		return context.Cause(ctx)
	}
	return err
}

// SaveTokens replaces the token record under the RunState's epoch. Call LoadTokens first. Unlike Write, it can be
// called again after any error.
//
// If the write fails and irreplaceable is set, the Batcher retries it in the background, even after the claim is lost.
// That retry applies only if the record has not changed, so it never overwrites a later write of any holder.
func (s *RunState) SaveTokens(ctx context.Context, value []byte, irreplaceable bool) error {
	unchanged := cluster.Guard{Path: TokensRoot + s.key.String(), Rev: s.tokensRev}
	rev, err := s.replaceKey(ctx, rankTokens, unchanged, value)
	if err == nil {
		s.tokensRev = rev
		return nil
	}
	if irreplaceable {
		s.batcher.o.Log.Error("a new refresh token is only in memory; keep this node running until etcd accepts writes",
			"kind", s.key.Kind, "resource", s.key.ID, "err", err)
		s.batcher.outbox.add(cluster.Op{Path: unchanged.Path, Value: value, If: []cluster.Guard{unchanged}})
	}
	return fmt.Errorf("store tokens of %s: %w", s.key, err)
}

// flushTimeout is how long a Batcher that was told to stop keeps trying to store token records. Service managers kill a
// node after 30 s, of which the drain may have taken 20.
const flushTimeout = 3 * time.Second

// flushTokens commits the token records that are left in the outbox when ctx has ended. It names their resources before
// it waits, in case the process is killed, and logs an error for each record that is lost.
func (b *Batcher) flushTokens(ctx context.Context) {
	b.outbox.mu.Lock()
	left := slices.DeleteFunc(slices.Clone(b.outbox.ops), func(op cluster.Op) bool { return !strings.HasPrefix(op.Path, TokensRoot) })
	b.outbox.mu.Unlock()
	if len(left) == 0 {
		return
	}
	for _, op := range left {
		kind, id, _ := strings.Cut(strings.TrimPrefix(op.Path, TokensRoot), "/")
		b.o.Log.Warn("the node waits for etcd to store a new refresh token, without which the account must be linked again",
			"kind", kind, "resource", id, "timeout", flushTimeout)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()
	var reason error
	for {
		// Each record has its own request, so that one that etcd refuses doesn't fail the others.
		left = slices.DeleteFunc(left, func(op cluster.Op) bool {
			_, err := b.store.Commit(ctx, []cluster.Op{op})
			if reason == nil || ctx.Err() == nil {
				reason = cmp.Or(err, reason)
			}
			return err == nil
		})
		if len(left) == 0 || errors.Is(reason, lease.ErrClosed) || times.Sleep(ctx, maxRetryDelay/4) != nil {
			break
		}
	}
	for _, op := range left {
		kind, id, _ := strings.Cut(strings.TrimPrefix(op.Path, TokensRoot), "/")
		b.o.Log.Error("a new refresh token is lost, because etcd did not store it; link the account again", "kind", kind, "resource", id, "err", reason)
	}
}
