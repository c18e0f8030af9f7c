// Package webhook is the kind of resource that calls a url once for each event of some topics.
//
//	topics ─▶ source ▶ lane ──intent──▶ ledger ──▶ POST ──outcome──▶ lane ──▶ ledger
//	                   ▲                                             │ waiting, in doubt, dead
//	                   └──────────────── due, replayed ──────────────┘
//
// What is promised:
//
//   - Before a byte of an event is sent, the intent to send it is on record under the epoch of the claim, and after the
//     attempt, its outcome. What a holder that ended left without outcome is in doubt for the next one: it was sent, or
//     it was not.
//   - An intent waits for a connection, so that no more than can be sent is in doubt when the node dies.
//   - An attempt is in doubt only if the receiver may have the complete request. Otherwise it is made again in every
//     mode.
//   - A process that survives the loss of its claim reports what it knows of its attempts to the next holder
//     (report.go).
//   - Every event is delivered, or on record with its reason: waiting, in doubt or dead. Disabling a webhook loses
//     nothing but what the log itself forgets.
//   - Nothing is sent once the webhook is not held any more, and the epoch goes along as header drm-fence, so that a
//     receiver can refuse whatever a paused process had in its buffers.
//   - A webhook without events writes nothing.
//
// No sender can promise more. A request that got no answer may have been taken or not, and only the receiver knows: it
// can tell by the webhook-id, which stays the same in every attempt.
//
// The ledger (ledger.go) is what lies in the store. The lane (lane.go, settle.go, record.go, pace.go, selection.go,
// commands.go) decides and does nothing else, so that all of it can be tested without network or clock. The hold (hold.go,
// together.go, deliver.go) does what it says, and the sender (sender.go, probe.go, payload.go) makes the requests.
package webhook

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/natsconn"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/state"
)

// Kind is what resources of this package are called in keys.
const Kind = "webhook"

// Options say what the webhooks of a node share. Log, Book, Clients and NATS are required.
type Options struct {
	Log     *events.Log
	Book    *state.Book
	Clients *post.Clients
	NATS    *natsconn.Conns
	Agent   string // what the requests call themselves, such as drm/1.2.0
	Host    string // for whom a receiver is asked for leave: the same on all nodes
	Meter   resources.Meter
	Logger  *slog.Logger       // nil: none
	Budgets *resources.Budgets // nil: those of a node that is alone
	// Publish publishes notices of how webhooks fare; nil: there are none.
	Publish func(context.Context, []events.Event) []events.Receipt
}

// Runner holds webhooks. It implements cluster.Runner.
type Runner struct {
	log     *events.Log
	book    *state.Book
	clients *post.Clients
	nats    *natsconn.Conns
	ackWait time.Duration // of streams; 0: the default
	agent   string
	host    string
	meter   resources.Meter
	logger  *slog.Logger

	clusterLimits *resources.Budgets // of the cluster
	nodeLimits    *resources.Budgets // of this node
	gate          startGate
	notifier      notice.Notifier
}

// New returns a Runner.
func New(o Options) *Runner {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	alone := func() int { return 1 }
	if o.Budgets == nil {
		o.Budgets = resources.NewBudgets(alone, o.Meter)
	}
	return &Runner{
		clusterLimits: o.Budgets, nodeLimits: resources.NewBudgets(alone, o.Meter), log: o.Log, book: o.Book, clients: o.Clients, nats: o.NATS,
		agent: o.Agent, host: o.Host, meter: o.Meter, logger: o.Logger, notifier: notice.Notifier{Book: o.Book, Publish: o.Publish, Log: o.Logger},
	}
}

// Check implements cluster.Runner: it says what is wrong with a spec, without looking at files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := parseSpec(raw)
	return err
}

// Run implements cluster.Runner: it delivers until ctx ends, and then waits for the answers to what it has sent, as
// long as the webhook is held. It returns a permanent error when the spec is wrong.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	s, err := parseSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return cluster.Permanent(err)
	}
	page := r.book.Page(c)
	defer page.Close()
	from := r.openSource(s, c)
	defer from.Close()
	sc := &scope{
		Runner: r, ctx: ctx, claim: c, spec: s, source: from, page: page,
		sender: newSender(s, r.clients, r.agent, r.host), tokens: tokens.NewCache(ctx, r.book, c),
	}
	sc.claim.Spec = nil
	lp := newLoop(sc, sc.sender.poster.UseTokens(sc.tokens).Places())
	lp.admission.beginStartup(time.Now())
	defer lp.admission.finishStartup()
	if c.Past != nil && c.Past.State == stateMissed {
		lp.status.gapErr = c.Past.Err
	}
	if err := lp.resume(); err != nil {
		return err
	}
	lp.status.notices = r.notifier.Open(&c, s.Notify)
	defer lp.status.notices.Close(ctx)
	lp.status.notifyDisabled() // the last holder may have died before its notice
	return lp.run()
}

// resume fills the lane from the ledger, and finds where in the log the webhook continues.
func (lp *loop) resume() error {
	ctx, s := lp.claim.Held, lp.spec
	records, err := lp.page.Load(ctx)
	if err != nil {
		return err
	}
	found, err := parseLedger(records)
	if err != nil {
		return err
	}
	lp.lane.restore(found, time.Now())
	if recreated, err := lp.wasRecreated(lp.claim, found.cursor); err != nil {
		return err
	} else if recreated && s.Start == startNow {
		lp.runLogger().Warn("the webhook was removed and put again, and begins with what is new: of what was published before, nothing is sent",
			"after", found.cursor.At.String(), "waited", len(lp.lane.unsettled))
		lp.lane.deadLetterAll(time.Now())
		found.cursor = nil
	}
	var at events.Position
	if c := found.cursor; c != nil && c.Source == s.Source.identity() {
		if at, err = lp.findTopicsAdded(ctx, c.Topics, c.Spec); err == nil {
			lp.lane.adoptSpec(at)
		}
		return err
	}
	if s.Start == startNow {
		at, err = lp.source.Origin(ctx)
	}
	lp.lane.startLog(at)
	if found.cursor == nil && len(records) > 0 {
		lp.lane.history.forget(at) // the earlier webhook of this name may have delivered those
	}
	return err
}

// wasRecreated tells whether a webhook was removed since its cursor was written, and put again.
func (r *Runner) wasRecreated(c cluster.Claim, last *cursor) (bool, error) {
	if last == nil || last.Spec == 0 || last.Spec >= c.SpecRev {
		return false, nil
	}
	created, err := r.log.Origin(c.Held, c.Key)
	return created.Rev > last.Spec, err
}
