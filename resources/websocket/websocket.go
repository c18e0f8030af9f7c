// Package websocket implements the kind that keeps a WebSocket connection open, and sends its messages to a sink. It
// promises nothing: programs run it with [github.com/drm-cluster/drm/kinds.Add].
//
//	turn ──▶ dial ──▶ handshake ──▶ subscribe ──▶ read … ──▶ closed, lost or silent … ───▶ wait (jitter) ──▶ turn
//	          │ refused              or resume     │ message                                   ▲
//	          └────────────────────────────────────┼───────────────────────────────────────────┘
//	                                               ▼
//	                                 reply, control, pipeline ──▶ sink
//
// Package pipeline shapes and delivers the messages, and decides when to reconnect.
//
// A resource reports these states of package control: waiting, connecting, connected, sink_blocked, backing_off,
// silent and auth_failed.
//
// Guarantees:
//
//   - The epoch is sent as a fencing token with every handshake, in the header drm-fence, and with every message to the
//     sink.
//   - When a run's context ends, its connection is closed within 250 ms. It sends a close frame, or nothing at all if
//     another node may hold the resource by now. Run returns when the sink has accepted the buffered messages, or the
//     stop has given up on it (sink.Buffer.Close).
//   - Nothing is sent to the server or the sink once Claim.Held.Err is not nil. The contexts are checked before each
//     write, so contexts whose Err reads the clock fence a process that was paused.
//   - A message is acknowledged only when the sink has accepted all its items, and only on the connection that it
//     arrived on. For this, the connection of a spec with acknowledgements stays open after a planned stop, until the
//     buffer is closed.
//   - A silent server is detected within ping.interval + ping.timeout of the last byte, and within idle_timeout of the
//     last message.
//   - While outgoing messages wait for send_rate, the connection is still read and pings are answered. Only a full
//     buffer with on_full "block" stops reading.
//   - Memory is bounded by max_message_size or max_decompressed_size for one message, and by buffer for queued
//     messages. A larger message is skipped with a gap. An idle resource costs one goroutine, a small read buffer and a
//     timer. Write buffers and read-ahead buffers are pooled.
//   - Delivery is at most once from the server to the buffer, and at least once from the buffer to the sink. Messages
//     still undelivered when Run returns are dropped and counted, and the next run's gap stands for them.
//   - A snapshot is requested after the subscriptions of each connection, and is queued after the gap and before the
//     messages since then (snapshot.go).
//   - With resume, another node continues the session. The necessary values are stored under the epoch, as of the last
//     message that the sink accepted. Unless the server's messages show that it has resumed (evidence.go), the sink
//     gets a gap before the next item (gap.go).
package websocket

import (
	"context"
	"encoding/json"
	"net"
	"sync"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// Kind is the name of this kind in resource keys.
const Kind = "websocket"

// Runner runs websocket resources. It implements cluster.Runner.
type Runner struct {
	env     *kindenv.Env
	servers limit.Servers
	// A sample replaces both functions. So do tests that use virtual time with dialTCP.
	dialTCP  dialFunc
	startTLS func(ctx context.Context, s *spec, conn net.Conn, addr string) (net.Conn, error)

	specs        specCache
	writeBuffers sync.Pool // managed by the library and shared by all connections

	mu      sync.Mutex
	sockets map[string]*socket // the running resources by ID
}

// New returns a Runner.
func New(env *kindenv.Env) *Runner {
	return &Runner{env: env, dialTCP: env.Guard.Connect, startTLS: startTLS, sockets: map[string]*socket{}}
}

// Check implements cluster.Runner. It validates a spec without accessing files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, _, err := r.specs.parse(raw)
	return err
}

// Opens implements cluster.Opener. A run is open once it is connected.
func (r *Runner) Opens(state string) bool { return control.IsOpen(state) }
