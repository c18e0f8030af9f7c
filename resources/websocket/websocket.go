// Package websocket is the kind of resource that keeps a websocket open to somebody else's server and hands what it
// receives to a sink.
//
//	turn ──▶ dial ──▶ handshake ──▶ subscribe ──▶ read … ──▶ closed, silent, too big … ──▶ wait (jitter) ──▶ turn
//	          │ refused              or resume     │ message                                   ▲
//	          └────────────────────────────────────┼───────────────────────────────────────────┘
//	                                               ▼
//	                                 reply, control, buffer ──▶ sink
//
// It reports the states that package resources names: waiting, connecting, connected, sink_blocked, backing_off,
// silent and auth_failed.
//
// What is promised:
//
//   - The epoch goes along with every handshake, as header drm-fence, and with every message to the sink.
//   - When the context of a run ends, its connection is closed within 50 ms: with a close frame, or, when the resource
//     may be another's by now, without a byte. Run returns when the sink has taken what waits in the buffer, or half a
//     second later.
//   - Not a byte is sent to the server once the context's Err is not nil, nor to the sink once that of Claim.Held is
//     not: it is asked before each write, not only waited for. A context whose Err looks at the clock thereby fences a
//     process that was paused.
//   - A message is acknowledged only when the sink has all its items, and only on the connection that it came on. To
//     that end a spec with acknowledgements is an exception to the last two points: after a planned stop its connection
//     stays writable, under Claim.Held, until the buffer is closed.
//   - The other side's silence is noticed: within ping.interval + ping.timeout of the last byte, and idle_timeout
//     after the last message.
//   - While messages of ours wait for send_rate the connection is read, and pings are answered. Only a full buffer
//     stops that, with on_full "block".
//   - Memory is bounded: by max_message_size or max_decompressed_size for a message, by buffer for those that wait. An
//     idle resource costs one goroutine with the smallest of stacks, a read buffer of 128 bytes and a timer; write
//     buffers are shared, and so is the memory into which more is read at once while more comes.
//   - Delivery is at most once between server and buffer and at least once between buffer and sink. What the sink has
//     not taken when Run returns is dropped and counted, and the gap that the next run tells begins before it.
//   - With resume, another node goes on where this one ended: what it needs for that is kept in the store, under the
//     epoch, as of the last message that the sink has. Where nothing is resumed, the sink is told from when to when
//     something may have been missed.
package websocket

import (
	"encoding/json"
	"log/slog"
	"sync"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/state"
)

// Kind is what resources of this package are called in keys.
const Kind = "websocket"

// Options say what the websockets of a node share. Sinks is required, and so is Book if there are specs with resume.
type Options struct {
	Sinks   *sink.Set
	Book    *state.Book
	Clients *post.Clients      // nil: own ones, under Guard
	Guard   *resources.Guard   // nil: the strictest
	Budgets *resources.Budgets // nil: those of a node that is alone
	Meter   resources.Meter
	Log     *slog.Logger // nil: none

	Notices *notice.Notifier // nil: notify has no effect
}

// Runner holds websockets. It implements cluster.Runner.
type Runner struct {
	sinks   *sink.Set
	book    *state.Book
	clients *post.Clients
	guard   *resources.Guard
	budgets *resources.Budgets
	meter   resources.Meter
	log     *slog.Logger

	specs        specCache
	notifier     *notice.Notifier
	slots        *dialSlots
	gapLimiter   *rate.Limiter // at once
	starters     sync.Pool     // of *starter
	writeBuffers sync.Pool     // of the library's making, shared by all connections

	mu      sync.Mutex
	sockets map[string]*socket // by id
}

// New returns a Runner.
func New(o Options) *Runner {
	if o.Guard == nil {
		o.Guard = &resources.Guard{}
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Budgets == nil {
		o.Budgets = resources.NewBudgets(func() int { return 1 }, o.Meter)
	}
	if o.Clients == nil {
		o.Clients = post.NewClients(o.Guard)
	}
	r := &Runner{
		sinks: o.Sinks, book: o.Book, clients: o.Clients, guard: o.Guard, budgets: o.Budgets, meter: o.Meter, log: o.Log,
		notifier: o.Notices,
		slots:    newDialSlots(), gapLimiter: rate.NewLimiter(immediateGapRate, immediateGapRate), sockets: map[string]*socket{},
	}
	r.starters.New = r.newStarter
	return r
}

// Check implements cluster.Runner: it says what is wrong with a spec, without looking at files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, _, err := r.specs.parse(raw)
	return err
}

// Opens implements cluster.Opener: a run is open once it is connected.
func (r *Runner) Opens(state string) bool { return resources.IsOpen(state) }
