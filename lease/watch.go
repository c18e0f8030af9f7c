package lease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
)

// maxRefusals is how many times in a row etcd may refuse a listing or a watch before Follow gives up: with the
// pauses between, about four seconds in which an operator may be changing roles.
const maxRefusals = 6

// The bounds of the pause before Follow starts over.
const (
	minRestartDelay = 20 * time.Millisecond
	maxRestartDelay = 2 * time.Second
)

// The bounds of how long a member may say nothing while it owes events or progress, before another is watched. It
// doubles each time, because a large revision on a slow network is silent until all of it has come.
const (
	minSilenceTimeout = time.Second
	maxSilenceTimeout = time.Minute
)

// errSilent ends a watch whose member owes events or progress and says nothing.
var errSilent = errors.New("the watch was silent for too long")

// follower is one Follow. Its fields belong to the goroutine that called it.
type follower struct {
	s              *Store
	keys           keyRange
	out            chan<- cluster.Batch
	era            *era
	rev            int64   // everything up to here has been delivered; 0: to be listed
	member         *member // to watch
	silenceTimeout time.Duration
	relistAt       time.Time
}

// Follow lists and then watches the control range. See cluster.Store. The Fresh of a listing's last page is from
// before the listing. A page of a listing whose Rev differs from that of the page before begins a new listing.
func (s *Store) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	err := s.followKeys(ctx, s.restore.beginFollow(), s.controlKeys(), out)
	if ctx.Err() != nil {
		s.restore.endFollow()
	}
	return err
}

// followKeys is Follow of any keys, in an era of the pin.
func (s *Store) followKeys(ctx context.Context, era *era, keys keyRange, out chan<- cluster.Batch) error {
	ctx, cancel := s.withStoreCancel(ctx)
	defer cancel()
	f := &follower{s: s, keys: keys, out: out, era: era, member: s.preferred.Load(), silenceTimeout: minSilenceTimeout}
	f.scheduleRelist()
	wait, refusals := minRestartDelay, 0
	for {
		before := f.rev
		err := f.listAndWatch(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		reason := restartReason(err)
		s.cfg.Notice(reason)
		level := slog.LevelWarn
		if s.account.loginError() != nil || f.rev == 0 && errors.Is(err, rpctypes.ErrPermissionDenied) {
			level = slog.LevelDebug // a refused login has been logged, and a denied listing is returned below
		}
		if isRetryable(err) {
			level = slog.LevelDebug // another member takes over, or the node logs the outage once
		}
		s.cfg.Log.Log(ctx, level, "following etcd starts over", "keys", keys.name, "reason", reason, "revision", f.rev, "err", err)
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
		_ = times.Pause(paused, wait/2+rand.N(wait))
		done()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		wait = min(2*wait, maxRestartDelay)
	}
}

// listAndWatch lists if need be and then watches, until something ends it.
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
	if !errors.Is(err, rpctypes.ErrCompacted) {
		f.member = f.s.nextMember(f.member)
	}
	return err
}

// send delivers a batch, for as long as its reader takes.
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

// scheduleRelist sets when the keys are to be listed again in the background.
func (f *follower) scheduleRelist() {
	every := f.keys.relistInterval
	f.relistAt = time.Now().Add(every - every/10 + rand.N(every/5+1))
}

// restartReason names the reason for which Follow starts over, out of a bounded set.
func restartReason(err error) string {
	switch {
	case errors.Is(err, cluster.ErrRestored):
		return "restored"
	case errors.Is(err, rpctypes.ErrCompacted):
		return "compacted"
	case errors.Is(err, errSilent):
		return "silent"
	case errors.Is(err, rpctypes.ErrNoLeader):
		return "no_leader"
	case isTokenRejected(err), errors.Is(err, rpctypes.ErrPermissionDenied), errors.Is(err, rpctypes.ErrAuthFailed):
		return "auth"
	}
	return "lost"
}

// progressInterval is how often progress is asked for while it is owed: a member that lags, or whose watch is
// catching up, doesn't answer.
const progressInterval = 50 * time.Millisecond

// progressRequest asks where the watch stands. The watch has its stream to itself, so the answer is about it alone.
var progressRequest = &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}

// watchResult is what a watch stream said: one response or the end.
type watchResult struct {
	response *pb.WatchResponse
	err      error
}

// revisionProbe is a linearizable read of the revision: what was committed before at is at or below rev.
type revisionProbe struct {
	at       cluster.Instant
	rev      int64
	raftTerm uint64 // the raft term
	err      error
}

// watchSession is one watch stream and what goes on beside it. Its fields belong to the follower's goroutine.
//
// The stream is read only as fast as batches are taken, so a slow reader pushes back on etcd instead of
// filling this process; in the worst case it finds its revision compacted, and lists.
type watchSession struct {
	*follower
	remote        pb.Watch_WatchClient
	token         string
	created       bool
	pendingProbes []revisionProbe // not yet reached by the watch, oldest first
	listing       *relisting
}

// watch follows the keys from the revision after f.rev until something ends it.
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
		return fmt.Errorf("watch %s: %w", m.endpoint, errNotSent)
	}
	remote, err := pb.NewWatchClient(m.watches).Watch(withRequestMetadata(ctx, token))
	if err != nil {
		return f.s.wrapError("watch", rpctypes.Error(err))
	}
	// No fragments: etcd takes quadratic time to cut a response, minutes for one of 40,000 events, and they would
	// have to be put together again, because a revision is told as a whole.
	create := &pb.WatchCreateRequest{Key: f.keys.first, RangeEnd: f.keys.end, StartRevision: f.rev + 1}
	// An error of Send is told by Recv.
	_ = remote.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})

	results, probes := make(chan watchResult), make(chan revisionProbe)
	running.Go(func() { receiveWatch(ctx, remote, results) })
	running.Go(func() { f.s.runProbes(ctx, f.keys.freshInterval, probes) })
	w := &watchSession{follower: f, remote: remote, token: token}
	defer func() { w.listing.wait() }()
	defer cancel()
	return w.run(ctx, results, probes)
}

func (w *watchSession) run(ctx context.Context, results <-chan watchResult, probes <-chan revisionProbe) error {
	silent := time.NewTimer(w.silenceTimeout)
	defer silent.Stop()
	progress := time.NewTicker(progressInterval)
	defer progress.Stop()
	recheck := time.NewTimer(time.Until(w.relistAt))
	defer recheck.Stop()
	for {
		var err error
		select {
		case result := <-results:
			err = w.handleResponse(ctx, result)
			silent.Reset(w.silenceTimeout)
		case p := <-probes:
			if len(w.pendingProbes) == 0 {
				silent.Reset(w.silenceTimeout)
			}
			err = w.handleProbe(ctx, p)
		case <-progress.C:
			if w.created && len(w.pendingProbes) > 0 {
				_ = w.remote.Send(progressRequest)
			}
			if !w.created || len(w.pendingProbes) > 0 && Boottime().Sub(w.pendingProbes[0].at) > checkInterval {
				w.member.watches.startCheck()
			}
			continue
		case <-silent.C:
			if !w.created || len(w.pendingProbes) > 0 {
				return errSilent
			}
			continue
		case <-recheck.C:
			w.startListing(ctx)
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

// handleResponse takes one response: creation, events, progress or the end.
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
		w.created = true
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
		// Progress: the watch has told everything up to the revision of the header. With events the header may be
		// ahead of them, so there only the events count.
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

// parseCancelReason returns the error that a member gives for ending a watch. It writes some of them as gRPC does.
func parseCancelReason(reason string) error {
	if _, description, ok := strings.Cut(reason, " desc = "); ok {
		reason = description
	}
	return rpctypes.Error(errors.New(reason))
}

// handleEnd judges why a watch has ended.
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

// handleProbe notes that the watch must reach the revision of a probe, or says so when it has.
func (w *watchSession) handleProbe(ctx context.Context, p revisionProbe) error {
	switch {
	case errors.Is(p.err, cluster.ErrRestored):
		return fmt.Errorf("follow: %w", p.err)
	case p.err != nil:
		return nil
	case p.rev <= w.rev:
		return w.send(ctx, cluster.Batch{Rev: w.rev, Fresh: p.at, Leader: p.raftTerm})
	}
	w.pendingProbes = append(w.pendingProbes, p)
	if w.created {
		_ = w.remote.Send(progressRequest)
	}
	return nil
}

// popReachedProbes takes the probes that the watch has reached and returns the newest, the zero probe for none.
func (w *watchSession) popReachedProbes() (newest revisionProbe) {
	for len(w.pendingProbes) > 0 && w.pendingProbes[0].rev <= w.rev {
		newest, w.pendingProbes = w.pendingProbes[0], w.pendingProbes[1:]
	}
	return newest
}

// receiveWatch receives responses and passes them on, until the stream or ctx ends.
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

// runProbes reads the revision now and then at intervals.
func (s *Store) runProbes(ctx context.Context, every time.Duration, probes chan<- revisionProbe) {
	for ctx.Err() == nil {
		began := time.Now()
		at := Boottime()
		header, err := s.readHeader(ctx)
		p := revisionProbe{at, header.GetRevision(), header.GetRaftTerm(), err}
		select {
		case probes <- p:
		case <-ctx.Done():
			return
		}
		_ = times.Pause(ctx, every-time.Since(began)) // The loop looks at ctx.
	}
}

// relisting is a listing in the background of a watch. It must not undo what the watch has told since: it waits
// until the watch has reached its revision, so that a difference is a lost event and not a late one; and what
// the watch has told at a later revision is left out of it.
type relisting struct {
	running sync.WaitGroup
	pages   chan cluster.Batch // closed at the end
	err     error              // why it ended; to be read when pages is closed
	held    *cluster.Batch     // came before the watch had reached its revision
	changed map[string]int64   // what the watch has told meanwhile: its path and revision
}

func (w *watchSession) startListing(ctx context.Context) {
	w.s.cfg.Notice("reconcile")
	l := &relisting{pages: make(chan cluster.Batch), changed: map[string]int64{}}
	l.running.Go(func() {
		defer close(l.pages)
		l.err = w.s.listKeys(ctx, w.keys, func(b cluster.Batch) error {
			select {
			case l.pages <- b:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	})
	w.listing = l
}

// pageChannel returns where the next page comes from; nil while none is wanted.
func (l *relisting) pageChannel() <-chan cluster.Batch {
	if l == nil || l.held != nil {
		return nil
	}
	return l.pages
}

// recordChanges remembers what the watch has told.
func (l *relisting) recordChanges(records []cluster.Record) {
	if l == nil {
		return
	}
	for _, r := range records {
		l.changed[r.Path] = r.Rev
	}
}

func (l *relisting) wait() {
	if l != nil {
		l.running.Wait()
	}
}

// endListing joins a listing that is over and plans the next.
func (w *watchSession) endListing() error {
	w.listing.wait()
	err := w.listing.err
	w.listing = nil
	w.scheduleRelist()
	if errors.Is(err, cluster.ErrRestored) {
		return fmt.Errorf("follow: %w", err)
	}
	if err != nil {
		w.s.cfg.Log.Warn("listing etcd in the background failed; the watch goes on", "err", err)
	}
	return nil
}

// deliverHeldPage delivers the page that is held, once the watch has reached it.
func (w *watchSession) deliverHeldPage(ctx context.Context) error {
	if w.listing == nil || w.listing.held == nil || w.rev < w.listing.held.Rev {
		return nil
	}
	b := *w.listing.held
	w.listing.held = nil
	b.Records = slices.DeleteFunc(b.Records, func(r cluster.Record) bool { return w.listing.changed[r.Path] > b.Rev })
	return w.send(ctx, b)
}
