// Package httppoll implements the http_poll kind, which polls an HTTP API and sends new data to a sink. It promises
// nothing: programs run it with [github.com/drm-cluster/drm/kinds.Add].
//
//	timer ─▶ request, with ETag and cursor ─▶ page ─▶ items not delivered before ─▶ sink ─▶ record: ETag, cursor, items
//	  ▲                                        │ next page
//	  └──────────────── next time ◀────────────┘
//
// The package guarantees:
//   - Delivery is at least once. The validators, the cursor and the delivered items are stored only after the sink has
//     accepted the messages, in one write fenced by the claim's epoch. If a holder dies in between, its successor finds
//     the same data and sends it with the same ids. The exception is a body that has changed in two polls in a row, and
//     not yet come to rest: the successor sends what it finds, with a new id (record.reserveChanges).
//   - A holder that stops cleanly, even in the middle of a list, goes on delivering the response that it has for as
//     long as the stop allows, and records the items that the sink has accepted.
//   - While the sink rejects the last messages, polling goes on with the cursor from before them, until a later message
//     shows whether they are bad (backlog.go). If a stop discards messages that the server does not send again, the next
//     run reports them as lost (leftovers.go).
//   - An item that the filter rejects is delivered later if the filter then accepts it.
//   - The cursor advances only after the last page, which may take several polls. A failure before that leaves it
//     unchanged, and the next poll continues where that one has failed.
//   - The stored state follows the resource to its next holder, so a 304 stays a 304.
//   - No request is sent once the context's Err is not nil, and a resource never has two requests in flight.
//   - A page takes a few times its size in memory, because the items of a large one are parsed one after another
//     (format.go). Between polls, each remembered item takes 8 bytes.
//   - No item that the last pass has listed is forgotten (dedupe.go). Without "id", all others are (lastlist.go).
//   - A state that returns is a new change, and has a new message id (generation.go).
//   - With emit "diff", a receiver that applies the messages in order ends with the server's list, whichever runs have
//     crashed meanwhile (diff.go).
//   - A poll that finds nothing new writes nothing, with four exceptions: the poll time if the interval is ten minutes
//     or more, a server-requested delay of ten minutes or more, at most every ten minutes an ETag that changes while
//     the content does not, and, once, the first sign that the list overlaps (listing.go).
//   - A spec that is put again, changed or not, is polled within seconds with an unconditional request.
//   - A streaming response is kept open and reconnected. Its position advances only when the sink has the events, and
//     the sink gets a gap event if the server cannot be expected to resume (stream.go).
//
// Package paging builds the requests, package polling schedules and sends them, and package pipeline shapes and
// delivers the messages. An item takes this path, on which a connection (stream.go) has the place of the round for a
// stream:
//
//	round (poll.go) ─▶ pass (pagination.go) ─▶ page (page.go) ─▶ delivery (delivery.go) ─▶ store (store.go)
package httppoll

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/stream"
)

// Kind is the name of this kind in resource keys.
const Kind = "http_poll"

// Runner runs http_poll resources. It implements cluster.Runner.
type Runner struct{ env *kindenv.Env }

// New returns a Runner.
func New(env *kindenv.Env) *Runner { return &Runner{env} }

// Check implements cluster.Runner. It validates a spec without accessing files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := readSpec(raw)
	return err
}

// Opens implements cluster.Opener. A polling resource counts as open immediately, and a stream once it is connected.
func (r *Runner) Opens(state string) bool {
	return state != control.StateConnecting && state != control.StateWaiting
}

// Run implements cluster.Runner. It polls until ctx ends. It returns a permanent error for an invalid spec, and an
// ordinary error if the stored state cannot be read or written. Failures of the server or the sink are reported and
// retried.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) (err error) {
	if err := limit.FindProcessor(ctx).Admit(ctx); err != nil {
		return err
	}
	var p *poller
	footprint.RunOnTemporaryStack(func() { p, err = r.newPoller(ctx, c) })
	if err != nil {
		return err
	}
	defer func() { err = p.feed.Close(err) }()
	defer p.close()
	return p.loop.Run(p.poll)
}

// poller holds the state of one resource during one run. Its methods are called by one goroutine at a time.
type poller struct {
	ctx      context.Context // no new work starts after it ends
	spec     *spec
	loop     *polling.Loop
	stream   *stream.Stream
	feed     *pipeline.Feed
	store    *store
	memory   footprint.Reservation // for the current page
	lastBody hashedBody            // see isRepeat
	removals paging.Removals[*entity]

	interrupted *bookmark // where the next poll continues after a failed request, or nil
	deferred    *bookmark // the same for the poll after it; see interruptPass

	onePageAtATime bool // a poll was throttled after a single page, and none has read two since

	nameWarning error // see warnOfUnnamedEvent
}

// newPoller decodes the claim's spec, loads the stored state and opens the sink.
func (r *Runner) newPoller(ctx context.Context, c cluster.Claim) (_ *poller, err error) {
	var s *spec
	limit.FindProcessor(ctx).Run(ctx, func() { s, err = readSpec(c.Spec) })
	if err != nil && !cluster.IsTolerated(err) {
		return nil, cluster.Permanent(err)
	}
	p := &poller{ctx: ctx, spec: s, store: &store{spec: s, runState: r.env.Batcher.Open(c), held: c.Held}}
	p.removals = paging.Removals[*entity]{Max: s.MaxRemoval, PageType: s.Pagination.Type, Owner: "poll", Noun: "entities"}
	p.memory = footprint.NewReservation()
	p.store.sinkHash = shortHash(nameSink(c.Spec), s.Transform.String()+s.Filter.String())
	if err := p.store.load(r.env.Batcher, c); err != nil {
		return nil, err
	}
	p.feed = pipeline.Open(ctx, r.env, c, pipeline.Config{
		Sink: s.Sink, Notify: s.Notify, EmitGaps: s.EmitGaps, Rules: s.Control, Replays: true, QuotesText: true, HasGrace: true,
		Address:      slog.String("url", s.RedactURL(s.URL.Outline)),
		IsReplaySure: func() bool { return s.isStream() || !s.Cursor.Extract.Empty() },
	})
	p.store.feed, p.stream, p.nameWarning = p.feed, p.newStream(c), CheckEventNames(c.Spec)
	c.Report, c.Held = p.feed.Show, p.feed.DeliveryContext()
	p.loop = polling.NewLoop(ctx, r.env, &s.Spec, c, p.feed.Tokens, p.store.record.LastPoll, p.stream)
	p.loop.UseTriggers(p.store.runState)
	return p, nil
}

// nameSink returns a name that specs share if they have the same sink.
func nameSink(spec []byte) string {
	fields, _ := scan.Members(spec)
	sum := sha256.Sum256(fields["sink"])
	return string(sum[:8])
}

// close closes the feed's buffer, and stores what the sink has accepted since the last poll.
func (p *poller) close() {
	defer p.store.runState.Close()
	var completeUntil *time.Time
	if gap := p.stream.Gap; gap != nil {
		completeUntil = &gap.From
	}
	p.feed.CloseBuffer(completeUntil)
	ctx, cancel := limit.WithTimeout(p.store.held, timeouts.FinalWrite.Duration(), nil).FixDeadline()
	defer cancel()
	if err := p.store.writeLast(ctx); err != nil && p.store.held.Err() == nil {
		p.feed.Log(slog.LevelWarn, "progress not written: the last messages will be delivered again", "err", err)
	}
}

// poll performs one poll. It is the callback for polling.Loop.Run.
func (p *poller) poll(began time.Time) (polling.Outcome, error) {
	r := p.newRound(began)
	err := r.run()
	return polling.Outcome{Err: r.out.partial, RetryAfter: r.requestedDelay}, err
}
