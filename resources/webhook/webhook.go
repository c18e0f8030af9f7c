// Package webhook implements the kind that calls a URL once for each event of some topics. It promises nothing:
// programs run it with [github.com/drm-cluster/drm/kinds.Add].
//
//	topics ─▶ source ▶ lane ──intent──▶ ledger ──▶ POST ──outcome──▶ lane ──▶ ledger
//	                   ▲                                             │ waiting, in doubt, dead
//	                   └──────────────── due, replayed ──────────────┘
//
// The package guarantees:
//
//   - Before a byte of an event is sent, the intent to send it is stored in the ledger, fenced by the claim's epoch.
//     The outcome is stored after the attempt. If a holder dies in between, the event is in doubt for the next holder:
//     it may or may not have been sent. The exception is at_least_once, which may send up to 256 events before the
//     ledger records them.
//   - An intent is stored only once its request has a connection, and a node has a bounded number of intents whose
//     requests are not written yet.
//   - An attempt is in doubt only if the receiver may have the complete request. Otherwise it is retried in every
//     delivery mode.
//   - A process that survives the loss of its claim reports the outcomes of its attempts to the next holder.
//   - Every event is delivered, or is in the ledger with a reason: waiting, in doubt or dead. An event that is trimmed
//     from the log before that is counted in the ledger as lost.
//   - No attempt, probe or copy is made of an event that the current spec doesn't select.
//   - A replay or a drop affects only the events of its plan, and only while they are in the states that it saw.
//   - A stream that deletes acknowledged messages keeps a dead letter until it is delivered, dropped or copied.
//   - Nothing is sent once the claim is lost. The epoch is sent as a fencing token in the header drm-fence, so that a
//     receiver can refuse requests that a paused process still had in its buffers.
//   - A webhook without events writes nothing, except the checkpoint of a stream in which other subjects have events,
//     and a lazy cursor when its run starts and stops.
//   - The events that are read ahead, and the requests beyond a webhook's first, keep to the node's memory budgets.
//
// No sender can guarantee more. A request without a response may or may not have been processed, and only the receiver
// knows which. It can deduplicate by the header webhook-id, which is the same in every attempt.
//
// The ledger is the state in the store. The lane is a state machine without I/O, so it can be tested without a network
// or a clock. The loop drives it: the reader fills it from the source, the admission decides whether a request may
// start, the writer stores intents and outcomes, the sender makes the requests, and the statusReporter makes the state
// visible. The methods of each of these types are in the files with its prefix:
//
//	scope.go                 what the parts of one run share
//	loop.go                  the loop of one run
//	loop_resume.go           where a run starts
//	loop_ask.go              operator requests, the lookup before a replay, and test events
//
//	lane.go                  the queue, the ordering, and which event is next
//	lane_settle.go           what follows from an outcome: done, a retry or a dead letter
//	lane_doubt.go            events in doubt, the results of probes, and the events that block others
//	lane_dead.go             the index of the dead letters
//	lane_ask.go              what an operator's request changes
//	lane_selection.go        changes of the selection, notes, and withheld events
//	lane_loss.go             gaps, and events that were deleted while they waited
//	lane_persist.go          the transactions of the ledger, and the restoring of a lane from it
//
//	reader.go                reading ahead from topics or a stream
//	reader_jetstream.go      the pulls and surveys of a stream
//	reader_consumers.go      the records and the removal of JetStream consumers
//	reader_lazy.go           lazy cursors, which skip filtered events without a write
//	reader_memory.go         the memory for queued events and for requests
//	reader_parsed.go         the node's cache of events parsed for filters
//
//	admission.go             the limits of a request, in order, with the login and host_limit
//	admission_validation.go  the wait for the validation handshake
//	admission_startgate.go   the precedence of webhooks that have sent nothing yet
//	admission_throttle.go    the rate limit, Retry-After and the circuit breaker
//
//	writer.go                one transaction at a time
//	writer_intent.go         the gate that holds a request until its intent is stored
//	writer_ahead.go          attempts that are sent without an intent
//
//	sender.go                attempts
//	sender_probe.go          probes, and the validation handshake
//
//	status.go                the condition, metrics and notices
//	status_doubt.go          the notices of events in doubt
//	status_loss.go           the warning and the notice of a loss
//	status_copies.go         copies of dead letters
//
//	spec.go                  the fields, their defaults and their checks
//	spec_selection.go        whether the spec selects an event that is read again
//	spec_payload.go          the body and headers of a request
//	spec_template.go         placeholders in a request
//	spec_outcome.go          the outcome of an attempt, and how the spec classifies it
//
//	ledger.go                the stored entries
//	ledger_history.go        the selections, and the ranges that were passed over
//	ledger_exclusion.go      events that a lazy cursor may have skipped
//	legacy.go                ledgers and holders of earlier releases
//	loss.go                  the stored counts of lost events
//	loss_recorder.go         how trim counts events before it deletes them
//
//	operator.go              the inspection and control of a webhook from outside its run
//	operator_plan.go         which events a replay or a drop affects
//	operator_names.go        the search for events by id, topic/id or ref
//	operator_ask.go          whether a webhook can answer, and how a plan reaches its holder
//	sample.go                drm validate --sample
package webhook

import (
	"context"
	"encoding/json"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/natslog"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Kind is the kind of this package's resources.
const Kind = "webhook"

// Runner runs webhooks. It implements cluster.Runner.
type Runner struct {
	env     *kindenv.Env
	ackWait time.Duration // of JetStream consumers; 0 for the default

	gate     startGate
	intents  limit.Slots      // see writer_intent.go
	notifier *notice.Notifier // not env.Notices, so that the notices of feeds and of webhooks don't wait for each other

	memory        []*footprint.Budget // of the events that are read ahead
	requestMemory *footprint.Budget
	lazy          *lazyCursors
	parsed        parseCache
}

// New returns a Runner.
func New(env *kindenv.Env) *Runner {
	queueMemory, requestMemory := footprint.NewWebhookBudgets()
	return &Runner{
		env: env, intents: limit.NewSlots(maxUnwrittenIntents), notifier: notice.NewNotifier(env.Batcher, env.Publish, env.Log),
		memory: queueMemory, requestMemory: requestMemory,
		lazy: newLazyCursors(func() eventlog.Slack { return env.Topics.Slack.Find() }),
	}
}

// Check implements cluster.Runner. It validates a spec without accessing files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := parseSpec(raw)
	return err
}

// Run implements cluster.Runner. It delivers events until ctx ends, and then waits for the requests in flight for as
// long as the claim is held. It returns a permanent error if the spec is invalid.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) (err error) {
	if err := limit.FindProcessor(ctx).Admit(ctx); err != nil {
		return err
	}
	var s *spec
	limit.FindProcessor(ctx).Run(ctx, func() { s, err = parseSpec(c.Spec) })
	if err != nil && !cluster.IsTolerated(err) {
		return cluster.Permanent(err)
	}
	s.parseShared = r.parsed.newParser(s.Filter.String())
	runState := r.env.Batcher.Open(c)
	defer runState.Close()
	from := r.openSource(s, c)
	defer from.Close()
	cache := tokens.NewCache(ctx, r.env.Batcher, c)
	defer cache.Close()
	sc := &scope{Runner: r, ctx: ctx, claim: c, spec: s, source: from, runState: runState, sender: newSender(r.env, s, cache), tokens: cache}
	r.env.HTTP.ShareToken(cache, sc.sender.client)
	sc.claim.Spec = nil
	lp := newLoop(sc, sc.sender.client.NewReservedSlots())
	lp.lane.account = control.HashAccount(c.Spec)
	lp.admission.beginStartup(time.Now())
	defer lp.admission.finishStartup()
	if err := lp.resume(); err != nil {
		return cache.Secrets.HideError(err)
	}
	if c.Past != nil && c.Past.State == stateMissed && lp.status.gapErr == nil && lp.lane.losses.own.MissedSince.IsZero() {
		lp.status.gapErr = c.Past.Err
	}
	if err := lp.reader.recordConsumer(c.Spec); err != nil {
		return err
	}
	lp.status.notices = r.notifier.Open(&c, s.Notify)
	defer lp.status.notices.Close(ctx)
	lp.status.notifyDisabled() // the last holder may have died before its notice
	return cache.Secrets.HideResult(ctx, lp.run())
}

// openSource opens the source that the spec names.
func (r *Runner) openSource(s *spec, c cluster.Claim) source {
	if s.Source.jetstream == nil {
		return &topicSource{Log: r.env.Topics, names: s.Topics, key: c.Key}
	}
	return natslog.Open(s.Source.jetstream, natslog.Options{
		Conns: r.env.NATS, Consumer: natslog.ConsumerFor(c.Key.Kind, c.Key.ID), Room: 4*maxUnsettled + 16*s.Concurrency, AckWait: r.ackWait,
	})
}
