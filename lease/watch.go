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
	minPause = 20 * time.Millisecond
	maxPause = 2 * time.Second
)

// The bounds of how long a member may say nothing while it owes events or progress, before another is watched. It
// doubles each time, because a large revision on a slow network is silent until all of it has come.
const (
	minSilence = time.Second
	maxSilence = time.Minute
)

// errSilent ends a watch whose member owes events or progress and says nothing.
var errSilent = errors.New("the watch was silent for too long")

// follower is one Follow. Its fields belong to the goroutine that called it.
type follower struct {
	s       *Store
	keys    keys
	out     chan<- cluster.Batch
	era     *era
	rev     int64   // everything up to here has been delivered; 0: to be listed
	member  *member // to watch
	silence time.Duration
	recheck time.Time
}

// Follow lists and then watches the control range. See cluster.Store. The Fresh of a listing's last page is from
// before the listing. A page of a listing whose Rev differs from that of the page before begins a new listing.
func (s *Store) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	err := s.follow(ctx, s.pin.begin(), s.control(), out)
	if ctx.Err() != nil {
		s.pin.unfollow()
	}
	return err
}

// follow is Follow of any keys, in an era of the pin.
func (s *Store) follow(ctx context.Context, era *era, keys keys, out chan<- cluster.Batch) error {
	ctx, cancel := s.joined(ctx)
	defer cancel()
	f := &follower{s: s, keys: keys, out: out, era: era, member: s.best.Load(), silence: minSilence}
	f.planRecheck()
	wait, refusals := minPause, 0
	for {
		before := f.rev
		err := f.session(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		reason := startOver(err)
		s.cfg.Notice(reason)
		level := slog.LevelWarn
		if s.account.trouble() != nil || f.rev == 0 && errors.Is(err, rpctypes.ErrPermissionDenied) {
			level = slog.LevelDebug // a refused login has been logged, and a denied listing is returned below
		}
		if elsewhere(err) {
			level = slog.LevelDebug // another member takes over, or the node logs the outage once
		}
		s.cfg.Log.Log(ctx, level, "following etcd starts over", "keys", keys.name, "reason", reason, "revision", f.rev, "err", err)
		if f.rev > before {
			wait, refusals, f.silence = minPause, 0, minSilence
		} else if errors.Is(err, errSilent) {
			f.silence = min(2*f.silence, maxSilence)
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
		paused, done := s.reconnects.until(ctx)
		_ = times.Pause(paused, wait/2+rand.N(wait))
		done()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		wait = min(2*wait, maxPause)
	}
}

// session lists if need be and then watches, until something ends it.
func (f *follower) session(ctx context.Context) error {
	if f.rev == 0 {
		began := Boottime()
		err := f.s.list(ctx, f.keys, func(b cluster.Batch) error {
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
		f.member = f.s.after(f.member)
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

// planRecheck sets when the keys are to be listed again in the background.
func (f *follower) planRecheck() {
	every := f.keys.recheck
	f.recheck = time.Now().Add(every - every/10 + rand.N(every/5+1))
}

// startOver names the reason for which Follow starts over, out of a bounded set.
func startOver(err error) string {
	switch {
	case errors.Is(err, cluster.ErrRestored):
		return "restored"
	case errors.Is(err, rpctypes.ErrCompacted):
		return "compacted"
	case errors.Is(err, errSilent):
		return "silent"
	case errors.Is(err, rpctypes.ErrNoLeader):
		return "no_leader"
	case tokenRefused(err), errors.Is(err, rpctypes.ErrPermissionDenied), errors.Is(err, rpctypes.ErrAuthFailed):
		return "auth"
	}
	return "lost"
}

// progressEvery is how often progress is asked for while it is owed: a member that lags, or whose watch is
// catching up, doesn't answer.
const progressEvery = 50 * time.Millisecond

// progressRequest asks where the watch stands. The watch has its stream to itself, so the answer is about it alone.
var progressRequest = &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}

// said is what a watch stream said: one response or the end.
type said struct {
	response *pb.WatchResponse
	err      error
}

// probe is a linearizable read of the revision: what was committed before at is at or below rev.
type probe struct {
	at     cluster.Instant
	rev    int64
	leader uint64 // the raft term
	err    error
}

// watching is one watch stream and what goes on beside it. Its fields belong to the follower's goroutine.
//
// The stream is read only as fast as batches are taken, so a slow reader pushes back on etcd instead of
// filling this process; in the worst case it finds its revision compacted, and lists.
type watching struct {
	*follower
	remote  pb.Watch_WatchClient
	token   string
	created bool
	owed    []probe // not yet reached by the watch, oldest first
	listing *listing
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
		return f.s.explain("watch", err)
	}
	if !m.watches.connected(limited) {
		return fmt.Errorf("watch %s: %w", m.endpoint, errNotSent)
	}
	remote, err := pb.NewWatchClient(m.watches).Watch(signed(ctx, token))
	if err != nil {
		return f.s.explain("watch", rpctypes.Error(err))
	}
	// No fragments: etcd takes quadratic time to cut a response, minutes for one of 40,000 events, and they would
	// have to be put together again, because a revision is told as a whole.
	create := &pb.WatchCreateRequest{Key: f.keys.first, RangeEnd: f.keys.end, StartRevision: f.rev + 1}
	// An error of Send is told by Recv.
	_ = remote.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})

	words, probes := make(chan said), make(chan probe)
	running.Go(func() { hear(ctx, remote, words) })
	running.Go(func() { f.s.probe(ctx, f.keys.fresh, probes) })
	w := &watching{follower: f, remote: remote, token: token}
	defer func() { w.listing.join() }()
	defer cancel()
	return w.run(ctx, words, probes)
}

func (w *watching) run(ctx context.Context, words <-chan said, probes <-chan probe) error {
	silent := time.NewTimer(w.silence)
	defer silent.Stop()
	progress := time.NewTicker(progressEvery)
	defer progress.Stop()
	recheck := time.NewTimer(time.Until(w.recheck))
	defer recheck.Stop()
	for {
		var err error
		select {
		case heard := <-words:
			err = w.hear(ctx, heard)
			silent.Reset(w.silence)
		case p := <-probes:
			if len(w.owed) == 0 {
				silent.Reset(w.silence)
			}
			err = w.owe(ctx, p)
		case <-progress.C:
			if w.created && len(w.owed) > 0 {
				_ = w.remote.Send(progressRequest)
			}
			if !w.created || len(w.owed) > 0 && Boottime().Sub(w.owed[0].at) > lateAfter {
				w.member.watches.check()
			}
			continue
		case <-silent.C:
			if !w.created || len(w.owed) > 0 {
				return errSilent
			}
			continue
		case <-recheck.C:
			w.startListing(ctx)
		case page, ok := <-w.listing.next():
			if ok {
				w.listing.held = &page
			} else {
				err = w.endListing()
				recheck.Reset(time.Until(w.recheck))
			}
		case <-w.era.voided:
			err = fmt.Errorf("follow: %w", cluster.ErrRestored)
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		if err == nil {
			err = w.relist(ctx)
		}
		if err != nil {
			return err
		}
	}
}

// hear takes one response: creation, events, progress or the end.
func (w *watching) hear(ctx context.Context, heard said) error {
	if heard.err != nil {
		return w.ended(rpctypes.Error(heard.err))
	}
	r := heard.response
	switch {
	case r.CompactRevision != 0:
		return fmt.Errorf("watch from revision %d: %w", w.rev+1, rpctypes.ErrCompacted)
	case r.Canceled:
		return w.ended(cancelled(r.CancelReason))
	case r.Created:
		w.created = true
		return w.s.pin.saw(w.era, r.Header, 0)
	}
	rev := w.rev
	b := cluster.Batch{Records: make([]cluster.Record, len(r.Events))}
	for i, e := range r.Events {
		b.Records[i] = w.s.record(e.Kv)
		b.Records[i].Deleted = e.Type == mvccpb.Event_DELETE
		rev = max(rev, e.Kv.ModRevision)
	}
	if len(r.Events) == 0 {
		// Progress: the watch has told everything up to the revision of the header. With events the header may be
		// ahead of them, so there only the events count.
		rev = max(rev, r.Header.Revision)
	}
	if err := w.s.pin.saw(w.era, r.Header, rev); err != nil {
		return err
	}
	if len(r.Events) == 0 && rev == w.rev {
		return nil
	}
	w.rev, b.Rev = rev, rev
	reached := w.paid()
	b.Fresh, b.Leader = reached.at, reached.leader
	w.listing.note(b.Records)
	return w.send(ctx, b)
}

// cancelled returns the error that a member gives for ending a watch. It writes some of them as gRPC does.
func cancelled(reason string) error {
	if _, says, ok := strings.Cut(reason, " desc = "); ok {
		reason = says
	}
	return rpctypes.Error(errors.New(reason))
}

// ended judges why a watch has ended.
func (w *watching) ended(err error) error {
	if codeOf(err) == codes.Unavailable {
		w.member.watches.check()
	}
	if tokenRefused(err) {
		w.member.login.drop(w.token)
		return fmt.Errorf("watch: %w", err)
	}
	return w.s.explain("watch", w.s.diagnoseRange(w.s.ctx, err, w.keys))
}

// owe notes that the watch must reach the revision of a probe, or says so when it has.
func (w *watching) owe(ctx context.Context, p probe) error {
	switch {
	case errors.Is(p.err, cluster.ErrRestored):
		return fmt.Errorf("follow: %w", p.err)
	case p.err != nil:
		return nil
	case p.rev <= w.rev:
		return w.send(ctx, cluster.Batch{Rev: w.rev, Fresh: p.at, Leader: p.leader})
	}
	w.owed = append(w.owed, p)
	if w.created {
		_ = w.remote.Send(progressRequest)
	}
	return nil
}

// paid takes the probes that the watch has reached and returns the newest, the zero probe for none.
func (w *watching) paid() (newest probe) {
	for len(w.owed) > 0 && w.owed[0].rev <= w.rev {
		newest, w.owed = w.owed[0], w.owed[1:]
	}
	return newest
}

// hear receives responses and passes them on, until the stream or ctx ends.
func hear(ctx context.Context, remote pb.Watch_WatchClient, words chan<- said) {
	for {
		r, err := remote.Recv()
		select {
		case words <- said{r, err}:
		case <-ctx.Done():
			return
		}
		if err != nil {
			return
		}
	}
}

// probe reads the revision now and then at intervals.
func (s *Store) probe(ctx context.Context, every time.Duration, probes chan<- probe) {
	for ctx.Err() == nil {
		began := time.Now()
		at := Boottime()
		header, err := s.readHeader(ctx)
		p := probe{at, header.GetRevision(), header.GetRaftTerm(), err}
		select {
		case probes <- p:
		case <-ctx.Done():
			return
		}
		_ = times.Pause(ctx, every-time.Since(began)) // The loop looks at ctx.
	}
}

// listing is a listing in the background of a watch. It must not undo what the watch has told since: it waits
// until the watch has reached its revision, so that a difference is a lost event and not a late one; and what
// the watch has told at a later revision is left out of it.
type listing struct {
	running sync.WaitGroup
	pages   chan cluster.Batch // closed at the end
	err     error              // why it ended; to be read when pages is closed
	held    *cluster.Batch     // came before the watch had reached its revision
	changed map[string]int64   // what the watch has told meanwhile: its path and revision
}

func (w *watching) startListing(ctx context.Context) {
	w.s.cfg.Notice("reconcile")
	l := &listing{pages: make(chan cluster.Batch), changed: map[string]int64{}}
	l.running.Go(func() {
		defer close(l.pages)
		l.err = w.s.list(ctx, w.keys, func(b cluster.Batch) error {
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

// next returns where the next page comes from; nil while none is wanted.
func (l *listing) next() <-chan cluster.Batch {
	if l == nil || l.held != nil {
		return nil
	}
	return l.pages
}

// note remembers what the watch has told.
func (l *listing) note(records []cluster.Record) {
	if l == nil {
		return
	}
	for _, r := range records {
		l.changed[r.Path] = r.Rev
	}
}

func (l *listing) join() {
	if l != nil {
		l.running.Wait()
	}
}

// endListing joins a listing that is over and plans the next.
func (w *watching) endListing() error {
	w.listing.join()
	err := w.listing.err
	w.listing = nil
	w.planRecheck()
	if errors.Is(err, cluster.ErrRestored) {
		return fmt.Errorf("follow: %w", err)
	}
	if err != nil {
		w.s.cfg.Log.Warn("listing etcd in the background failed; the watch goes on", "err", err)
	}
	return nil
}

// relist delivers the page that is held, once the watch has reached it.
func (w *watching) relist(ctx context.Context) error {
	if w.listing == nil || w.listing.held == nil || w.rev < w.listing.held.Rev {
		return nil
	}
	b := *w.listing.held
	w.listing.held = nil
	b.Records = slices.DeleteFunc(b.Records, func(r cluster.Record) bool { return w.listing.changed[r.Path] > b.Rev })
	return w.send(ctx, b)
}
