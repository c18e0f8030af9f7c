package lease

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// revisionProbe is the result of a linearizable read of the revision. Every write committed before at is at or below
// rev.
type revisionProbe struct {
	at       cluster.Instant
	took     time.Duration
	rev      int64
	raftTerm uint64
	memberID uint64 // of the member that has responded
	err      error
}

// runProbes reads the revision immediately, periodically, and after each value from demands, which may be nil. It sends
// each result to probes, until ctx ends.
//
// A probe that has timed out is followed by a late probe, which runs beside the next ones and has lateProbeTimeout. An
// etcd that takes a little longer than the request timeout for every read would otherwise cost all leases, whatever
// their TTL.
//
// A follower that probes less often than Config.FreshEvery takes the result of another's probe instead, if one succeeds
// shortly before its own is due. So the probes of the control range serve all ranges of a node.
func (s *Store) runProbes(ctx context.Context, every time.Duration, demands <-chan struct{}, probes chan<- revisionProbe) {
	var late sync.WaitGroup
	defer late.Wait()
	send := func(p revisionProbe) {
		select {
		case probes <- p:
		case <-ctx.Done():
		}
	}
	probe := func(read func(context.Context) (*pb.ResponseHeader, error)) revisionProbe {
		began, at := time.Now(), Boottime()
		header, err := read(ctx)
		p := revisionProbe{at, time.Since(began), header.GetRevision(), header.GetRaftTerm(), header.GetMemberId(), err}
		if err == nil {
			s.shareProbe(p)
		}
		send(p)
		return p
	}
	late.Go(func() {
		for demands != nil {
			select {
			case <-demands:
				probe(s.readHeader)
			case <-ctx.Done():
				return
			}
		}
	})
	for ctx.Err() == nil {
		began := time.Now()
		if errors.Is(probe(s.readHeader).err, context.DeadlineExceeded) {
			late.Go(func() { probe(s.awaitHeader) })
		}
		for every > s.cfg.FreshEvery && times.Sleep(ctx, every-s.cfg.FreshEvery-time.Since(began)) == nil {
			p, ok := s.awaitSharedProbe(ctx, every-time.Since(began))
			if !ok {
				break
			}
			began = time.Now()
			send(p)
		}
		_ = times.Sleep(ctx, every-time.Since(began)) // the loop checks ctx
	}
}

// sharedProbe is the next probe of a Store that succeeds.
type sharedProbe struct {
	done   chan struct{} // closed when result is set
	result revisionProbe
}

func newSharedProbe() *sharedProbe { return &sharedProbe{done: make(chan struct{})} }

// shareProbe passes p to the calls of awaitSharedProbe.
func (s *Store) shareProbe(p revisionProbe) {
	shared := s.nextProbe.Swap(newSharedProbe())
	shared.result = p
	close(shared.done)
}

// awaitSharedProbe returns the next probe that succeeds. It returns false after timeout, or when ctx ends.
func (s *Store) awaitSharedProbe(ctx context.Context, timeout time.Duration) (p revisionProbe, ok bool) {
	shared := s.nextProbe.Load()
	select {
	case <-shared.done:
		return shared.result, true
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	return p, false
}

// lateProbeTimeout is the timeout of a late probe; see runProbes.
const lateProbeTimeout = 30 * time.Second

// awaitHeader is readHeader from the preferred member alone, with lateProbeTimeout.
func (s *Store) awaitHeader(ctx context.Context) (*pb.ResponseHeader, error) {
	ctx, cancel := context.WithTimeout(ctx, lateProbeTimeout)
	defer cancel()
	answer, err := s.readRangeFrom(ctx, s.preferred.Load(), s.newHeaderRequest())
	return answer.GetHeader(), err
}

// handleProbe delivers a freshness batch if the watch has reached the revision of p. Otherwise it queues p and requests
// progress. It ignores a failed probe, unless it detected a restore.
func (w *watchSession) handleProbe(ctx context.Context, p revisionProbe) error {
	if p.at < w.newestProbe.at {
		return nil // a late probe that another has overtaken
	}
	if p.err == nil {
		p.rev, p.raftTerm = max(p.rev, w.newestProbe.rev), max(p.raftTerm, w.newestProbe.raftTerm) // neither may go back
		w.newestProbe = p
	}
	w.probeTook, w.nextProbeAt = p.took, p.at.Add(max(p.took, w.keys.freshInterval))
	if p.took > slowProbe {
		w.slowAt = time.Now()
	}
	if len(w.pendingProbes) == 0 {
		w.restartSilence()
	}
	switch {
	case errors.Is(p.err, cluster.ErrRestored):
		return fmt.Errorf("follow: %w", p.err)
	case p.err != nil:
		return nil
	case p.rev <= w.rev:
		if w.created && len(w.pendingProbes) == 0 {
			w.silent.Stop() // nothing is due, and an idle watch must not wake the process
		}
		return w.send(ctx, cluster.Batch{Rev: w.rev, Fresh: p.at, Leader: p.raftTerm})
	}
	w.pendingProbes = append(w.pendingProbes, p)
	if w.created {
		_ = w.remote.Send(progressRequest)
	}
	return nil
}

// popReachedProbes removes the probes whose revision the watch has reached, and returns the newest, or the zero value.
func (w *watchSession) popReachedProbes() (newest revisionProbe) {
	for len(w.pendingProbes) > 0 && w.pendingProbes[0].rev <= w.rev {
		newest, w.pendingProbes = w.pendingProbes[0], w.pendingProbes[1:]
	}
	return newest
}
