package cluster

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
)

// Key identifies a resource by its kind and its id.
type Key struct {
	Kind string `json:"kind"`
	ID   string `json:"id"`
}

// String returns kind/id, the form used in paths, logs and the command line.
func (k Key) String() string { return k.Kind + "/" + k.ID }

// Compare orders keys by kind, then id.
func (k Key) Compare(other Key) int {
	return cmp.Or(cmp.Compare(k.Kind, other.Kind), cmp.Compare(k.ID, other.ID))
}

// Instant is a point on a clock that never stops or steps while the machine is up, in nanoseconds from an arbitrary
// start. On Linux it is CLOCK_BOOTTIME: Go's monotonic clock stops during suspend, and a holder that resumes must know
// that its trust has expired.
type Instant int64

// Add returns the instant d later.
func (i Instant) Add(d time.Duration) Instant { return i + Instant(d) }

// Sub returns the time from o to i.
func (i Instant) Sub(o Instant) time.Duration { return time.Duration(i - o) }

// TermID identifies a term, which is one lifetime of a node's leases. It is a random 47-bit number.
type TermID uint64

// LeaseID identifies a lease in the store. The requesting node chooses the id as term<<16|n, so the term that owns a
// lease can be computed from its id.
type LeaseID int64

// Lease returns the id of the term's n-th lease; n = 0 is its first node lease.
func (t TermID) Lease(n int) LeaseID { return LeaseID(uint64(t)<<16 | uint64(n)&0xffff) }

// Term returns the term that a lease belongs to.
func (l LeaseID) Term() TermID { return TermID(uint64(l) >> 16) }

// number returns the lease's number within its term. Leases are numbered in the order in which they are requested.
func (l LeaseID) number() int { return int(l & 0xffff) }

// String returns the id in hexadecimal, as etcdctl prints it.
func (l LeaseID) String() string { return strconv.FormatInt(int64(l), 16) }

// MarshalText encodes the id in hexadecimal: 63 bits don't survive a JSON number.
func (l LeaseID) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText decodes a hexadecimal lease id.
func (l *LeaseID) UnmarshalText(b []byte) error {
	n, err := strconv.ParseInt(string(b), 16, 64)
	if err != nil {
		return fmt.Errorf("read lease id %q: %w", b, err)
	}
	*l = LeaseID(n)
	return nil
}

// Node is the record that a node publishes under nodes/<id>. Its mod revision guards every hand-off to the node, so it
// changes rarely: after an election, and when the node leaves, is drained, announces a new intake lease, stops using an
// inherited lease or, at most once a minute, changes its weight because it is ailing.
type Node struct {
	ID       string  `json:"-"`
	Lease    LeaseID `json:"-"` // the node lease, to which the key is attached
	Term     TermID  `json:"term"`
	Version  string  `json:"version,omitempty"`
	Planners []int   `json:"planners"`
	// storage formats newer than version 1 that the node can read; see Formats
	Reads    []string          `json:"reads,omitempty"`
	Zone     string            `json:"zone,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`
	Kinds    []string          `json:"kinds"`
	Capacity *int64            `json:"capacity,omitempty"` // limit on the sum of resource weights; nil: no limit
	Weight   int64             `json:"weight"`             // relative share of the load, 1..MaxWeight
	Ailing   *Ailing           `json:"ailing,omitempty"`   // why Weight is below the configured weight; nil if it isn't
	Address  string            `json:"address,omitempty"`  // host:port of the node's HTTP listener
	Scheme   string            `json:"scheme,omitempty"`   // https if the listener uses TLS; empty: http
	TTL      Duration          `json:"ttl"`
	Intake   Intake            `json:"intake"`
	Process  ProcessIdentity   `json:"life"`
	Leaving  bool              `json:"leaving,omitempty"`
	// revision of the drain cordon that the node has acknowledged; it bids no more
	Draining int64 `json:"draining,string,omitempty"`
	// NoBalance keeps the node from handing resources off to even out the load.
	NoBalance bool `json:"no_balance,omitempty"`
	// Identified reports whether the node has credentials for the HTTP listeners of other nodes.
	Identified bool `json:"identified,omitempty"`
	// Access is "restricted" if the node's HTTP listener authenticates clients, or else "read_only" if it rejects all
	// writes. It is empty without access control.
	Access string `json:"access,omitempty"`
	// Silence is how long this node's leases must have gone unrenewed before other nodes may take over its resources.
	// If it is 0, they wait for the leases to expire.
	Silence Duration `json:"silence,omitempty"`
	// StopBudget is the node's Config.StopBudget, or 0 for the default. It is for diagnosis: TTL and Silence cover it.
	StopBudget Duration `json:"stop_budget,omitempty"`
	// Inherited numbers the leases from before the store's last election that the node still uses. If one of them has
	// no claims, a deposed leader may have revoked it under runners that are still active.
	Inherited []Span `json:"inherited,omitempty"`
	// Over is set once this term runs nothing any more, usually by another process. The node then counts as gone,
	// although its key still exists.
	Over *Over `json:"over,omitempty"`
}

// Over lists the leases of a term on which it is proven that no runner is active or ever will be. The next holders
// overwrite the claims on these leases instead of waiting for their deletion.
type Over struct {
	Leases []Span `json:"leases"`
	// Silent is how long before this record was written the node's runners were last known to run.
	Silent Duration `json:"silent,omitempty"`
	// Ended describes how the node's process exited. It is empty if no supervisor observed the exit.
	Ended string `json:"ended,omitempty"`
	// Reason describes why the node ended the term itself. It is empty if another process wrote this record.
	Reason string `json:"reason,omitempty"`
}

// MaxWeight is the maximum weight of a node or a resource. It keeps every weighted comparison of loads within 64 bits
// for up to 2^43 units of load.
const MaxWeight = 1000

// StandardWeight is the default weight of a node. It is large enough for an ailing node to lower it (see Ailing).
const StandardWeight = 100

// Room returns the node's total capacity, regardless of its load, or math.MaxInt64 if it has no limit.
func (n *Node) Room() int64 {
	if n.Capacity == nil {
		return math.MaxInt64
	}
	return *n.Capacity
}

// URL returns the base URL of the node's HTTP server.
func (n *Node) URL() string { return cmp.Or(n.Scheme, "http") + "://" + n.Address }

// Intake is the lease on which other nodes put the claims that they hand off to a node. Quota is how many claims the
// lease accepts before the node must announce a new one. This is backpressure: a node that doesn't start the resources
// it has received gets no more.
type Intake struct {
	Lease LeaseID `json:"lease"`
	Quota int     `json:"quota"`
}

// ProcessIdentity identifies a process, so that another process on the same machine can prove it dead: the boot and pid
// namespace are the same, and the pid is absent or has another start time. Machine proves nothing, because a cloned
// machine has the same value.
type ProcessIdentity struct {
	Machine string `json:"machine,omitempty"`
	Boot    string `json:"boot,omitempty"`
	PIDNS   string `json:"pidns,omitempty"`
	PID     int    `json:"pid,omitempty"`
	Started uint64 `json:"started,omitempty"` // /proc/PID/stat field 22
}

// Liveness is the result of checking whether the process with a ProcessIdentity is running.
type Liveness int

// The values of Liveness. Only Dead lets a node revoke the leases of an earlier process with its id.
const (
	Unknown Liveness = iota // can't be determined from this process: wait for the lease to expire
	Alive                   // the process is running on this machine
	Dead                    // the process has exited
)

// ClaimValue is the value of a claim key. It describes the claim but does not define ownership: the lease of the key
// decides which node holds the resource.
type ClaimValue struct {
	Node    string     `json:"node"`
	From    string     `json:"from,omitempty"`    // the node that handed the resource off
	Stopped *time.Time `json:"stopped,omitempty"` // when the previous runner returned, by its node's wall clock
	// Complete is the time up to which the previous runner had forwarded all input, if it reported one.
	Complete *time.Time `json:"complete,omitempty"`
	Origin   string     `json:"origin,omitempty"` // the node that handed it off while leaving, and gets it back first
	// Released means that the runner has returned and the holder is about to delete the claim.
	Released bool `json:"released,omitempty"`
	Arrival
}

// Arrival records how a resource came to its holder. It is unchanged when the holder restarts the resource.
type Arrival struct {
	Since time.Time `json:"since,omitzero"` // by the wall clock of the node that wrote the claim
	Cause string    `json:"cause,omitempty"`
	Lost  string    `json:"lost,omitempty"` // the previous holder in a takeover; for a hand-off see ClaimValue.From
	Gap   Duration  `json:"gap,omitempty"`  // downtime until the claim was written; the runner starts milliseconds later
	// GapUnknown means that there was a gap of unknown length; Gap is 0.
	GapUnknown bool `json:"gap_unknown,omitempty"`
	// Idle means that the resource was handed off while it had no run for a reason of its own; Gap is 0.
	Idle bool `json:"idle,omitempty"`
}

// Values of Arrival.Cause.
const (
	CauseNew      = "new"      // there is no known previous holder
	CauseFreed    = "freed"    // the previous claim was released, as for a pause, or deleted
	CauseTakeover = "takeover" // the previous holder was lost
	CauseLeaving  = "leaving"  // the previous holder left the cluster
	CauseDrain    = "drain"    // the previous holder was drained
	CauseBalance  = "balance"  // it was moved to even out the load
	CauseReturn   = "return"   // it returned to the node that held it before leaving or being drained
	CausePlace    = "place"    // it was moved to match the labels that it requires or prefers
	CauseTrial    = "trial"    // it kept failing on the previous holder
)

// Shared holds the spec fields that are common to all kinds and that planning uses.
type Shared struct {
	Paused   bool              `json:"paused"`
	Weight   int64             `json:"weight" min:"1" max:"1000"` // up to MaxWeight
	Requires map[string]string `json:"requires"`                  // labels that a node must have
	// labels of the nodes to use as long as they have capacity
	Prefers map[string]string `json:"prefers"`
}

// ReceiveLabel is the label of nodes whose program receives messages through a callback. A spec whose sink has the type
// "receive" requires it.
const ReceiveLabel = "drm.receive"

// ReadShared parses and validates the shared fields of a spec. It ignores all other fields, which the spec's kind
// validates. The error explains how to fix the spec.
func ReadShared(spec []byte) (Shared, error) {
	s := Shared{Weight: 1}
	if len(spec) == 0 {
		return s, fmt.Errorf("read spec: it is empty; put a JSON object, such as {\"url\": …}")
	}
	spec, err := text.UTF8(spec)
	if err != nil {
		return s, fmt.Errorf("read spec: it %w", err)
	}
	if hasNoSharedFields(spec) {
		return s, nil
	}
	switch err := s.decode(spec); {
	case err != nil:
		return s, fmt.Errorf("read spec: %w", err)
	case s.Weight < 1 || s.Weight > MaxWeight:
		return s, fmt.Errorf("read spec: weight is %d; it must be from 1 to %d%s", s.Weight, MaxWeight, reservedFields)
	}
	return s, nil
}

// hasNoSharedFields reports whether spec is a valid JSON object that certainly has no shared field. It is a fast path,
// because every node reads every spec and most have none.
func hasNoSharedFields(spec []byte) bool {
	// the last two match escaped letters
	for _, sign := range []string{`"paused"`, `"weight"`, `"requires"`, `"prefers"`, `"receive"`, `\u006`, `\u007`} {
		if bytes.Contains(spec, []byte(sign)) {
			return false
		}
	}
	return bytes.HasPrefix(spec, []byte("{")) && scan.Valid(spec)
}

// decode parses the shared fields of spec. It matches names exactly, as the kinds do; encoding/json would accept
// "Paused" for "paused".
func (s *Shared) decode(spec []byte) error {
	members, err := scan.DecodeMembers(spec)
	if err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			return fmt.Errorf("it is a %s; it must be a JSON object", strings.Replace(wrong.Value, "array", "list", 1))
		}
		if !bytes.HasPrefix(bytes.TrimSpace(spec), []byte("{")) {
			return errors.New("it does not begin with {; if it is YAML, use drm put, which converts it to JSON")
		}
		return err
	}
	for _, field := range []struct {
		name string
		want string
		into any
	}{
		{"paused", "true or false", &s.Paused},
		{"weight", "a whole number", &s.Weight},
		{"requires", "an object of strings", &s.Requires},
		{"prefers", "an object of strings", &s.Prefers},
	} {
		if raw := members[field.name]; raw != nil && json.Unmarshal(raw, field.into) != nil {
			return fmt.Errorf("%s must be %s%s", field.name, field.want, reservedFields)
		}
	}
	var sink struct {
		Type string `json:"type"`
	}
	if raw := members["sink"]; raw != nil && json.Unmarshal(raw, &sink) == nil && sink.Type == "receive" {
		if s.Requires == nil {
			s.Requires = map[string]string{}
		}
		s.Requires[ReceiveLabel] = "true"
	}
	return nil
}

// reservedFields is appended to errors about a shared field.
const reservedFields = " (drm reserves paused, weight, requires and prefers in every spec; if this field is your own, rename it)"

// Duration is a time.Duration that is a string such as "8s" in JSON.
type Duration time.Duration

// MarshalText encodes the duration in the format of time.Duration.String.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// UnmarshalText parses a duration such as "1.5s" or "250ms".
func (d *Duration) UnmarshalText(b []byte) error {
	v, err := time.ParseDuration(string(b))
	if err != nil {
		if days, err := strconv.Atoi(strings.TrimSuffix(string(b), "d")); err == nil && strings.HasSuffix(string(b), "d") {
			return fmt.Errorf("read duration %q: days have no unit; write %dh", b, 24*days)
		}
		return fmt.Errorf("read duration %q: write a number with a unit, such as 10s or 250ms", b)
	}
	*d = Duration(v)
	return nil
}

// Cordon is the record that an operator writes under cordons/<node>. A cordoned node receives no resources and retains
// those it has. With Drain it also hands them off. A cordon lasts until it is deleted, even across restarts of the
// node.
type Cordon struct {
	Reason string    `json:"reason,omitempty"` // human-readable
	Drain  bool      `json:"drain,omitempty"`
	Since  time.Time `json:"since,omitzero"`
}

// ReadCordon decodes the value of a cordon key. A value that isn't a JSON object becomes the reason of a plain cordon,
// so that "etcdctl put /drm/cordons/a 'disk to be replaced'" works as expected.
func ReadCordon(value []byte) Cordon {
	var c Cordon
	if json.Unmarshal(value, &c) != nil {
		return Cordon{Reason: string(value)}
	}
	return c
}

// Mark returns c updated for a new cordon or drain request. An empty reason retains the existing one, and Since is
// reset only if drain changes.
func (c Cordon) Mark(reason string, drain bool, now time.Time) Cordon {
	if c.Since.IsZero() || c.Drain != drain {
		c.Since = now.UTC().Truncate(time.Second)
	}
	c.Drain = drain
	if reason != "" {
		c.Reason = reason
	}
	return c
}

// Paths are keys relative to the cluster's prefix. All keys that planning needs lie in the control range, from
// ControlFirst to ControlEnd, so that one watch gives a consistent view in revision order. The other key families
// (asks, runs, state, status, topics, trials, used) sort outside it.
const (
	ControlFirst = "claims/"
	ControlEnd   = "resources0"

	families   = "claims cordons nodes resources"
	maxIDBytes = 256
)

// ResourcePath returns the path of a resource's spec.
func ResourcePath(k Key) string { return "resources/" + k.Kind + "/" + k.ID }

// ClaimPath returns the path of the claim on a resource.
func ClaimPath(k Key) string { return "claims/" + k.Kind + "/" + k.ID }

// StatusRoot is the prefix of every StatusPath.
const StatusRoot = "status/"

// StatusPath returns the path of a resource's Status. The key is absent while the resource is healthy.
func StatusPath(k Key) string { return StatusRoot + k.Kind + "/" + k.ID }

// StatePath returns the path of state that must outlive a holder, such as a cursor. Writes to it are guarded by the
// claim's epoch.
func StatePath(k Key, name string) string { return "state/" + k.Kind + "/" + k.ID + "/" + name }

// AskPath returns the path of an operator's request to the holder of a resource. The holder deletes the key once it has
// handled the request.
func AskPath(k Key, name string) string { return "asks/" + k.Kind + "/" + k.ID + "/" + name }

// NodePath returns the path of a node's record.
func NodePath(node string) string { return "nodes/" + node }

// CordonPath returns the path of a node's Cordon.
func CordonPath(node string) string { return "cordons/" + node }

// Place is a parsed path in the control range. Node is set for nodes and cordons, and Key for claims and resources.
type Place struct {
	Family string // claims, cordons, nodes or resources
	Node   string
	Key    Key
}

// ErrForeign means that a path in the control range belongs to none of drm's key families.
var ErrForeign = errors.New("read key: drm does not use this key; the key of a resource is resources/<kind>/<id>")

// ParsePath parses a path in the control range. It returns ErrForeign if the key family is unknown, and a descriptive
// error if the path is malformed.
func ParsePath(path string) (Place, error) {
	family, rest, ok := strings.Cut(path, "/")
	if !ok || !strings.Contains(families, family) {
		return Place{}, ErrForeign
	}
	switch family {
	case "nodes", "cordons":
		return Place{Family: family, Node: rest}, CheckID(rest)
	case "claims", "resources":
		kind, id, ok := strings.Cut(rest, "/")
		if !ok {
			return Place{}, fmt.Errorf("read key %.300q: want %s/<kind>/<id>", path, family)
		}
		if err := CheckID(kind); err != nil {
			return Place{}, err
		}
		return Place{Family: family, Key: Key{Kind: kind, ID: id}}, CheckID(id)
	}
	return Place{}, ErrForeign
}

// CheckID validates a resource id, a node id or a kind name. An id consists of 1 to 256 ASCII letters, digits and . _ -
// ~ : @ + = and is neither "." nor "..".
func CheckID(id string) error {
	switch {
	case id == "":
		return errors.New("read id: it is empty")
	case len(id) > maxIDBytes:
		return fmt.Errorf("read id: it has %d bytes; the maximum is %d", len(id), maxIDBytes)
	case !utf8.ValidString(id):
		return fmt.Errorf("read id %q: it is not valid UTF-8", id)
	case id == "." || id == "..":
		return fmt.Errorf("read id %q: it is not allowed, because it has a special meaning in paths", id)
	}
	for _, r := range id {
		if !isIDRune(r) {
			return fmt.Errorf("read id %q: %q is not allowed; use letters, digits and . _ - ~ : @ + =", id, r)
		}
	}
	return nil
}

func isIDRune(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("._-~:@+=", r)
}
