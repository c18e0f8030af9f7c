package lease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// maxRefusals is how many consecutive refusals of a listing or watch make Follow fail. With the backoff, that leaves an
// operator about four seconds to change roles.
const maxRefusals = 6

// The bounds of the backoff before Follow restarts.
const (
	minRestartDelay = 20 * time.Millisecond
	maxRestartDelay = 2 * time.Second
)

// The bounds of how long a watch may be silent while events or progress are due, before Follow switches to another
// member. The timeout doubles each time, because a large revision on a slow network is silent until all of it has
// arrived.
const (
	minSilenceTimeout = time.Second
	maxSilenceTimeout = time.Minute
)

// slowProbeFactor is for how many durations of a probe a watch may be silent in any case. If the probes are slow too,
// etcd or this node is overloaded. A new watch would only add to that, because it must first catch up.
const slowProbeFactor = 4

// errSilent ends a watch that sends nothing although events or progress are due.
var errSilent = errors.New("the watch was silent for too long")

// follower is the state of one call of Follow or FollowRange. Only the calling goroutine accesses its fields.
type follower struct {
	s              *Store
	keys           keyRange
	out            chan<- cluster.Batch
	era            *era
	rev            int64   // everything up to this revision has been delivered; 0 if a listing is needed
	member         *member // the member to watch
	silenceTimeout time.Duration
	probeTook      time.Duration // the duration of the last probe
	slowAt         time.Time     // when a probe last took more than slowProbe
	relistAt       time.Time
}

// Follow lists and then watches the control range. See cluster.Store. The Fresh of a listing's last page is a time
// before the listing began. A page whose Rev differs from that of the previous page begins a new listing.
func (s *Store) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	err := s.followKeys(ctx, s.restore.beginFollow(), s.controlKeys(), out)
	if ctx.Err() != nil {
		s.restore.endFollow()
	}
	return err
}

// followKeys implements Follow for any key range, within one era. It restarts the listing or watch with backoff until
// ctx ends, etcd is restored, or etcd has refused maxRefusals times in a row.
func (s *Store) followKeys(ctx context.Context, era *era, keys keyRange, out chan<- cluster.Batch) error {
	ctx, cancel := s.withStoreCancel(ctx)
	defer cancel()
	f := &follower{s: s, keys: keys, out: out, era: era, rev: keys.after, member: s.preferred.Load(), silenceTimeout: minSilenceTimeout}
	f.scheduleRelist()
	wait, refusals := minRestartDelay, 0
	for {
		before := f.rev
		err := f.listAndWatch(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if keys.changesOnly && errors.Is(err, rpctypes.ErrCompacted) {
			return ErrForgotten
		}
		reason := restartReason(err)
		s.cfg.Notice(reason)
		level := slog.LevelWarn
		if s.account.loginError() != nil || f.rev == 0 && errors.Is(err, rpctypes.ErrPermissionDenied) {
			level = slog.LevelDebug // a refused login has been logged, and a denied listing is returned below
		}
		if isRetryable(err) && !errors.Is(err, errBehind) {
			level = slog.LevelDebug // another member takes over, or the node logs the outage once
		}
		s.cfg.Log.Log(ctx, level, "restarting the etcd watch", "keys", keys.name, "reason", reason, "revision", f.rev, "err", err)
		if f.rev > before {
			wait, refusals, f.silenceTimeout = minRestartDelay, 0, minSilenceTimeout
		} else if errors.Is(err, errSilent) {
			f.silenceTimeout = min(2*f.silenceTimeout, maxSilenceTimeout)
		}
		if errors.Is(err, cluster.ErrRestored) {
			return err
		}
		if errors.Is(err, rpctypes.ErrCompacted) {
			f.rev = 0
		} else if errors.Is(err, cluster.ErrRefused) {
			if refusals++; refusals == maxRefusals {
				return err
			}
		}
		paused, done := s.reconnects.withCancelOnReconnect(ctx)
		_ = times.Sleep(paused, wait/2+rand.N(wait))
		done()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		wait = min(2*wait, maxRestartDelay)
	}
}

// listAndWatch lists the keys if necessary, and then watches them until an error occurs. Unless the error is a
// compaction, it selects another member for the next watch.
func (f *follower) listAndWatch(ctx context.Context) error {
	if f.rev == 0 {
		began := Boottime()
		err := f.s.listKeys(ctx, f.keys, func(b cluster.Batch) error {
			if b.Complete {
				b.Fresh = began
			}
			if err := f.send(ctx, b); err != nil || !b.Complete {
				return err
			}
			f.rev = b.Rev
			return nil
		})
		if err != nil {
			return err
		}
	}
	err := f.watch(ctx)
	if errors.Is(err, errBehind) {
		f.leaveLaggingMember()
	} else if !errors.Is(err, rpctypes.ErrCompacted) {
		f.member = f.s.nextMember(f.member)
	}
	return err
}

// send delivers a batch. It blocks until the reader receives the batch, ctx ends or a restore is detected.
func (f *follower) send(ctx context.Context, b cluster.Batch) error {
	select {
	case f.out <- b:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-f.era.voided:
		return fmt.Errorf("follow: %w", cluster.ErrRestored)
	}
}

// restartReason returns the reason for a restart of Follow, as one of the fixed values of Config.Notice.
func restartReason(err error) string {
	switch {
	case errors.Is(err, cluster.ErrRestored):
		return "restored"
	case errors.Is(err, rpctypes.ErrCompacted):
		return "compacted"
	case errors.Is(err, errSilent):
		return "silent"
	case errors.Is(err, errBehind):
		return "behind"
	case errors.Is(err, rpctypes.ErrNoLeader):
		return "no_leader"
	case isTokenRejected(err), errors.Is(err, rpctypes.ErrPermissionDenied), errors.Is(err, rpctypes.ErrAuthFailed):
		return "auth"
	}
	return "lost"
}

// progressInterval is how often a progress request is repeated while one is due. A member that lags, or whose watch is
// catching up, ignores the request.
const progressInterval = 50 * time.Millisecond

// progressRequest requests the revision that the watch has reached. The watch has its own stream, so the response
// applies to it alone.
var progressRequest = &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}

// watchResult is one response of a watch stream, or the error that ended the stream.
type watchResult struct {
	response *pb.WatchResponse
	err      error
}

// watchSession is one watch stream with its freshness probes and background listing. Only the follower's goroutine
// accesses its fields.
//
// The stream is read only as fast as batches are consumed, so a slow reader causes backpressure on etcd instead of
// using memory here. At worst its revision is compacted, and it lists again.
type watchSession struct {
	*follower
	remote        pb.Watch_WatchClient
	token         string
	created       bool
	memberID      uint64          // of the member that has created the watch
	newestProbe   revisionProbe   // that has succeeded
	pendingProbes []revisionProbe // probes whose revision the watch has not reached, oldest first
	listing       *relisting

	running       *sync.WaitGroup // the goroutines that end with the session
	behind        chan int64      // receives a revision that the member has lacked for too long
	lagCheckedFor cluster.Instant // the time of the last probe for which startLagCheck has asked the member

	silent      *time.Timer // fires when the silence may have lasted too long
	silentSince cluster.Instant
	nextProbeAt cluster.Instant // when the next probe begins, or has begun
}

// watch watches the keys on f.member, starting after f.rev, until an error occurs.
func (f *follower) watch(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	m := f.member
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	limited, done := context.WithTimeout(ctx, f.s.cfg.DialTimeout)
	defer done()
	token, err := m.login.token(limited)
	if err != nil {
		return f.s.wrapError("watch", err)
	}
	if !m.watches.awaitConnected(limited) {
		return fmt.Errorf("watch: %w", m.explainNotSent())
	}
	remote, err := pb.NewWatchClient(m.watches).Watch(withRequestMetadata(ctx, token))
	if err != nil {
		return f.s.wrapError("watch", rpctypes.Error(err))
	}
	// Fragments are not used. etcd takes quadratic time to split a response (minutes for 40,000 events), and a revision
	// must be delivered as a whole anyway.
	create := &pb.WatchCreateRequest{Key: f.keys.first, RangeEnd: f.keys.end, StartRevision: f.rev + 1}
	// Recv reports any error of Send.
	_ = remote.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})

	results, probes := make(chan watchResult), make(chan revisionProbe)
	running.Go(func() { receiveWatch(ctx, remote, results) })
	running.Go(func() { f.s.runProbes(ctx, f.keys.freshInterval, f.keys.probe, probes) })
	w := &watchSession{follower: f, remote: remote, token: token, running: &running, behind: make(chan int64)}
	defer func() { w.listing.wait() }()
	defer cancel()
	return w.run(ctx, results, probes)
}

// run is the session's event loop. It handles watch responses, probes and background listings, and returns errSilent if
// the watch stays silent while a response is due, or errBehind.
func (w *watchSession) run(ctx context.Context, results <-chan watchResult, probes <-chan revisionProbe) error {
	w.silent, w.silentSince, w.nextProbeAt = time.NewTimer(w.silenceTimeout), Boottime(), Boottime()
	defer w.silent.Stop()
	progress := time.NewTicker(progressInterval)
	defer progress.Stop()
	recheck := time.NewTimer(time.Until(w.relistAt))
	defer recheck.Stop()
	for {
		var err error
		select {
		case result := <-results:
			err = w.handleResponse(ctx, result)
			w.restartSilence()
		case p := <-probes:
			err = w.handleProbe(ctx, p)
			if len(w.pendingProbes) == 1 {
				progress.Reset(progressInterval)
			}
		case <-progress.C:
			if w.created && len(w.pendingProbes) == 0 {
				progress.Stop() // an idle watch must not wake the process
			}
			if w.created && len(w.pendingProbes) > 0 {
				_ = w.remote.Send(progressRequest)
				w.startLagCheck(ctx)
			}
			if !w.created || len(w.pendingProbes) > 0 && Boottime().Sub(w.pendingProbes[0].at) > checkInterval {
				w.member.watches.startCheck()
			}
			continue
		case lacking := <-w.behind:
			err = w.handleLag(lacking)
		case <-w.silent.C:
			err = w.checkSilence()
		case <-recheck.C:
			if delay := w.findRelistDelay(); delay > 0 {
				recheck.Reset(delay)
			} else {
				w.startListing(ctx)
			}
		case page, ok := <-w.listing.pageChannel():
			if ok {
				w.listing.held = &page
			} else {
				err = w.endListing()
				recheck.Reset(time.Until(w.relistAt))
			}
		case <-w.era.voided:
			err = fmt.Errorf("follow: %w", cluster.ErrRestored)
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		if err == nil {
			err = w.deliverHeldPage(ctx)
		}
		if err != nil {
			return err
		}
	}
}

// restartSilence counts the watch's silence from now.
func (w *watchSession) restartSilence() {
	w.silentSince = Boottime()
	w.silent.Reset(w.silenceTimeout)
}

// checkSilence is called after silenceTimeout. It returns errSilent if a response is due, unless the probes are slow
// too.
func (w *watchSession) checkSilence() error {
	if w.created && len(w.pendingProbes) == 0 {
		return nil
	}
	if now := Boottime(); now.Sub(w.silentSince) >= min(slowProbeFactor*max(w.probeTook, now.Sub(w.nextProbeAt)), maxSilenceTimeout) {
		return errSilent
	}
	w.silent.Reset(progressInterval)
	return nil
}

// handleResponse handles one result of the stream: its creation, events, a progress notification or its end. It
// delivers a batch if the revision has advanced.
func (w *watchSession) handleResponse(ctx context.Context, result watchResult) error {
	if result.err != nil {
		return w.handleEnd(rpctypes.Error(result.err))
	}
	r := result.response
	switch {
	case r.CompactRevision != 0:
		return fmt.Errorf("watch from revision %d: %w", w.rev+1, rpctypes.ErrCompacted)
	case r.Canceled:
		return w.handleEnd(parseCancelReason(r.CancelReason))
	case r.Created:
		w.created, w.memberID = true, r.Header.GetMemberId()
		return w.s.restore.observeWatch(w.era, r.Header, 0)
	}
	rev := w.rev
	b := cluster.Batch{Records: make([]cluster.Record, len(r.Events))}
	for i, e := range r.Events {
		b.Records[i] = w.s.decodeRecord(e.Kv)
		b.Records[i].Deleted = e.Type == mvccpb.Event_DELETE
		rev = max(rev, e.Kv.ModRevision)
	}
	if len(r.Events) == 0 {
		// A progress notification: the watch has delivered everything up to the header's revision. In a response with
		// events, the header may be ahead of them, so only the events count.
		rev = max(rev, r.Header.Revision)
	}
	if err := w.s.restore.observeWatch(w.era, r.Header, rev); err != nil {
		return err
	}
	if len(r.Events) == 0 && rev == w.rev {
		return nil
	}
	w.rev, b.Rev = rev, rev
	reached := w.popReachedProbes()
	b.Fresh, b.Leader = reached.at, reached.raftTerm
	w.listing.recordChanges(b.Records)
	return w.send(ctx, b)
}

// parseCancelReason converts the reason for which a member cancelled a watch into an etcd error. Some reasons are
// formatted as gRPC errors.
func parseCancelReason(reason string) error {
	if _, description, ok := strings.Cut(reason, " desc = "); ok {
		reason = description
	}
	return rpctypes.Error(errors.New(reason))
}

// handleEnd returns the error for a watch that has ended with err. It starts a connection check or invalidates the auth
// token if err calls for that.
func (w *watchSession) handleEnd(err error) error {
	if codeOf(err) == codes.Unavailable {
		w.member.watches.startCheck()
	}
	if isTokenRejected(err) {
		w.member.login.invalidate(w.token)
		return fmt.Errorf("watch: %w", err)
	}
	return w.s.wrapError("watch", w.s.diagnoseRange(w.s.ctx, err, w.keys))
}

// receiveWatch sends the responses of a watch stream to results, until the stream or ctx ends.
func receiveWatch(ctx context.Context, remote pb.Watch_WatchClient, results chan<- watchResult) {
	for {
		r, err := remote.Recv()
		select {
		case results <- watchResult{r, err}:
		case <-ctx.Done():
			return
		}
		if err != nil {
			return
		}
	}
}
