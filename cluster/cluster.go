package cluster

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/scan"
	"github.com/drm-cluster/drm/internal/text"
)

// Key names a resource: its kind and its id.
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

// Instant is a point on a clock that never stops or steps while the machine is up, in
// nanoseconds from an arbitrary start. On Linux it is CLOCK_BOOTTIME: Go's own monotonic clock
// stops during suspend, and a suspended holder must wake up knowing that its trust is over.
type Instant int64

// Add returns the instant d later.
func (i Instant) Add(d time.Duration) Instant { return i + Instant(d) }

// Sub returns the time from o to i.
func (i Instant) Sub(o Instant) time.Duration { return time.Duration(i - o) }

// TermID is one life of a node's leases: a random number of 47 bits.
type TermID uint64

// LeaseID is a lease in the store. Ids are chosen by the node that asks for the lease, term<<16|n, so
// that whose lease it is, and of which term, is arithmetic.
type LeaseID int64

// Lease returns the id of the term's n-th lease; n = 0 is its first node lease.
func (t TermID) Lease(n int) LeaseID { return LeaseID(uint64(t)<<16 | uint64(n)&0xffff) }

// Term returns the term that a lease belongs to.
func (l LeaseID) Term() TermID { return TermID(uint64(l) >> 16) }

// String returns the id in hexadecimal, as etcdctl prints it.
func (l LeaseID) String() string { return strconv.FormatInt(int64(l), 16) }

// MarshalText encodes the id in hexadecimal: 63 bits don't survive a JSON number.
func (l LeaseID) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText decodes what MarshalText wrote.
func (l *LeaseID) UnmarshalText(b []byte) error {
	n, err := strconv.ParseInt(string(b), 16, 64)
	if err != nil {
		return fmt.Errorf("read lease id %q: %w", b, err)
	}
	*l = LeaseID(n)
	return nil
}

// Node is what a node says of itself under nodes/<id>. It changes at most when the node leaves, is drained, names a
// new intake lease or, once a minute, finds itself ailing, because its mod revision guards every hand-off to it.
type Node struct {
	ID       string            `json:"-"`
	Lease    LeaseID           `json:"-"` // the node lease, on which the key was read
	Term     TermID            `json:"term"`
	Version  string            `json:"version,omitempty"`
	Planners []int             `json:"planners"`
	Reads    []string          `json:"reads,omitempty"` // stored forms newer than version 1 that it reads (Loop.AllRead)
	Zone     string            `json:"zone,omitempty"`
	Labels   map[string]string `json:"labels,omitempty"`
	Kinds    []string          `json:"kinds"`
	Capacity *int64            `json:"capacity,omitempty"` // sum of resource weights; nil: no limit
	Weight   int64             `json:"weight"`             // share of the load, 1..MaxWeight
	Ailing   *Ailing           `json:"ailing,omitempty"`   // why Weight is less than it was set to; nil: it isn't
	Address  string            `json:"address,omitempty"`  // host:port of its HTTP listener
	Scheme   string            `json:"scheme,omitempty"`   // https where that speaks TLS; empty: http
	TTL      Duration          `json:"ttl"`
	Intake   Intake            `json:"intake"`
	Life     Life              `json:"life"`
	Leaving  bool              `json:"leaving,omitempty"`
	Draining int64             `json:"draining,string,omitempty"` // revision of the cordon whose drain it carries out: it asks for nothing since
	// NoBalance keeps the node from handing resources off to even out the load.
	NoBalance bool `json:"no_balance,omitempty"`
	// Identified tells whether the node has credentials to show to the HTTP listeners of others.
	Identified bool `json:"identified,omitempty"`
	// Silence is for how long the store must not have heard of this node for others to take what it holds; 0: they wait
	// until its leases have expired.
	Silence Duration `json:"silence,omitempty"`
	// StopBudget is the node's Config.StopBudget, or 0 for the default. It is for diagnosis: TTL and Silence cover it.
	StopBudget Duration `json:"stop_budget,omitempty"`
	// Over is what others write here once this term runs nothing any more. The node is gone then, though its key
	// stands.
	Over *Over `json:"over,omitempty"`
}

// Over says on which leases of a term it is proven that nothing runs any more, nor ever will. Whoever is to have what
// is claimed there rewrites the claims, and doesn't wait until they are deleted.
type Over struct {
	Leases []Span `json:"leases"`
	// Silent is how long before this note the node's runners were last known to run.
	Silent Duration `json:"silent,omitempty"`
	// Ended says for people how its process ended; empty: nobody has seen that.
	Ended string `json:"ended,omitempty"`
	// Reason says for people why the node has ended the term itself; empty: another process wrote this note.
	Reason string `json:"reason,omitempty"`
}

// FormOver is the form of a node's key that says what is over.
const FormOver = "node/2"

// MaxWeight is the greatest weight of a node or a resource. With it, every comparison of loads by
// weight fits into 64 bits for up to 2^43 units of load.
const MaxWeight = 1000

// StandardWeight is a node's weight unless it is told another: it leaves room for a node to ask for less (see Ailing).
const StandardWeight = 100

// Room returns the node's capacity, math.MaxInt64 when it has no limit.
func (n *Node) Room() int64 {
	if n.Capacity == nil {
		return math.MaxInt64
	}
	return *n.Capacity
}

// URL is where the node's HTTP server is called.
func (n *Node) URL() string { return cmp.Or(n.Scheme, "http") + "://" + n.Address }

// Intake is the lease on which others may put claims for a node, and how many it takes before the node
// names a new one: credit, so that a node that doesn't start what it was given is given no more.
type Intake struct {
	Lease LeaseID `json:"lease"`
	Quota int     `json:"quota"`
}

// Life is what proves that the process which published it is dead, to a process that can look: the same boot and
// pid namespace, in which that pid is absent or started at another time. Machine proves nothing, since a cloned machine
// has the same.
type Life struct {
	Machine string `json:"machine,omitempty"`
	Boot    string `json:"boot,omitempty"`
	PIDNS   string `json:"pidns,omitempty"`
	PID     int    `json:"pid,omitempty"`
	Started uint64 `json:"started,omitempty"` // /proc/PID/stat field 22
}

// Verdict is what can be said of a Life from here.
type Verdict int

// The verdicts: only Dead lets a node revoke the leases of its own earlier term.
const (
	Unknown Verdict = iota // can't be told from here: wait for the lease to expire
	Alive                  // that very process runs on this machine
	Dead                   // that process has ended
)

// ClaimValue is the value of a claim. It is for people and figures; who holds a resource is decided by the
// lease that the claim is on.
type ClaimValue struct {
	Node    string     `json:"node"`
	From    string     `json:"from,omitempty"`    // who handed it off
	Stopped *time.Time `json:"stopped,omitempty"` // when that node's runner had returned, by its wall clock
	// Complete is until when that runner had passed on all that came in, if it has said so.
	Complete *time.Time `json:"complete,omitempty"`
	Origin   string     `json:"origin,omitempty"` // the node that handed it off as it left, to which it is given back first
	// Released says that the runner has ended and the claim is about to be deleted.
	Released bool `json:"released,omitempty"`
	// Arrival is there if the claim was made when every live node read FormArrival.
	Arrival
}

// FormArrival is the form of claims that tell how they came about.
const FormArrival = "claim/2"

// Arrival tells how a resource came to its holder. It stays as it is when the holder runs the resource anew.
type Arrival struct {
	Since time.Time `json:"since,omitzero"` // by the wall clock of the node that made the claim
	Cause string    `json:"cause,omitempty"`
	Lost  string    `json:"lost,omitempty"` // at a takeover, the node that held it before; at a hand-off that is From
	Gap   Duration  `json:"gap,omitempty"`  // for how long nobody had run it by then: the next runner starts milliseconds later
	// GapUnknown means that there was a gap of unknown length; Gap is 0.
	GapUnknown bool `json:"gap_unknown,omitempty"`
}

// Why a resource came to its holder.
const (
	CauseNew      = "new"      // nobody is known to have held it
	CauseFreed    = "freed"    // its claim had been given up, as when it was paused, or was deleted
	CauseTakeover = "takeover" // its holder was gone
	CauseLeaving  = "leaving"  // its holder left,
	CauseDrain    = "drain"    // or was drained
	CauseBalance  = "balance"  // it evens out the load
	CauseReturn   = "return"   // it was there before that node left or was drained
	CausePlace    = "place"    // it belongs there by what it requires or prefers
	CauseTrial    = "trial"    // it failed where it was
)

// Shared are the fields of a spec that every kind has and that planning needs.
type Shared struct {
	Paused   bool              `json:"paused"`
	Weight   int64             `json:"weight" min:"1" max:"1000"` // up to MaxWeight
	Requires map[string]string `json:"requires"`                  // labels that a node must have
	Prefers  map[string]string `json:"prefers"`                   // labels of nodes that are to have it as long as they have room
}

// ReceiveLabel is the label of nodes whose program takes messages with a callback. A spec whose sink has the type
// "receive" requires it.
const ReceiveLabel = "drm.receive"

// ReadShared reads the shared fields of a spec, leniently: what else the spec says is for its kind to judge.
// The error says what to mend.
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

// hasNoSharedFields tells quickly that a spec is an object without any shared field, as most are. Every node reads them
// all.
func hasNoSharedFields(spec []byte) bool {
	for _, sign := range []string{`"paused"`, `"weight"`, `"requires"`, `"prefers"`, `"receive"`, `\u006`, `\u007`} { // the last are letters
		if bytes.Contains(spec, []byte(sign)) {
			return false
		}
	}
	return bytes.HasPrefix(spec, []byte("{")) && scan.Valid(spec)
}

// decode takes only members that are called exactly so: encoding/json takes Paused for paused, which no kind does.
func (s *Shared) decode(spec []byte) error {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(spec, &members); err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
			return fmt.Errorf("it is a %s; it must be a JSON object", strings.Replace(wrong.Value, "array", "list", 1))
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
	if json.Unmarshal(members["sink"], &sink) == nil && sink.Type == "receive" {
		if s.Requires == nil {
			s.Requires = map[string]string{}
		}
		s.Requires[ReceiveLabel] = "true"
	}
	return nil
}

// reservedFields ends the error about a shared field.
const reservedFields = " (drm reserves paused, weight, requires and prefers in every spec; if this field is your own, rename it)"

// Duration is a time.Duration that is a string such as "8s" in JSON.
type Duration time.Duration

// MarshalText writes the duration as Go does.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// UnmarshalText reads a duration such as "1.5s" or "250ms".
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

// Cordon is what an operator says of a node under cordons/<node>: it is to be given nothing and keeps what it has
// or, when it is to be drained, hands that on as well. It stands until it is deleted, also over restarts of the node.
type Cordon struct {
	Reason string    `json:"reason,omitempty"` // for people
	Drain  bool      `json:"drain,omitempty"`
	Since  time.Time `json:"since,omitzero"`
}

// ReadCordon reads the value of a cordon. Whatever is no JSON object is the reason of a plain one, so that
// "etcdctl put /drm/cordons/a 'disk to be replaced'" does what it seems to.
func ReadCordon(value []byte) Cordon {
	var c Cordon
	if json.Unmarshal(value, &c) != nil {
		return Cordon{Reason: string(value)}
	}
	return c
}

// Mark returns the cordon to put on a node that has this one: what was said of it before stands, as long as nothing
// else is said now.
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

// Paths are keys below the prefix. What planning needs lies between ControlFirst and ControlEnd, so that one
// watch gives a consistent view in revision order; the other families (asks, runs, state, status, topics, trials,
// used) sort outside it.
const (
	ControlFirst = "claims/"
	ControlEnd   = "resources0"

	families   = "claims cordons nodes resources"
	maxIDBytes = 256
)

// ResourcePath is where the spec of a resource lies.
func ResourcePath(k Key) string { return "resources/" + k.Kind + "/" + k.ID }

// ClaimPath is where the claim on a resource lies.
func ClaimPath(k Key) string { return "claims/" + k.Kind + "/" + k.ID }

// StatusRoot is what every StatusPath begins with.
const StatusRoot = "status/"

// StatusPath is where the holder tells of trouble with a resource; absent while all is well.
func StatusPath(k Key) string { return StatusRoot + k.Kind + "/" + k.ID }

// StatePath is where the holder keeps what must survive it, such as a cursor, guarded by the claim's epoch.
func StatePath(k Key, name string) string { return "state/" + k.Kind + "/" + k.ID + "/" + name }

// AskPath is where an operator asks the holder of a resource to do something; the holder deletes it when it is done.
func AskPath(k Key, name string) string { return "asks/" + k.Kind + "/" + k.ID + "/" + name }

// NodePath is where a node tells of itself.
func NodePath(node string) string { return "nodes/" + node }

// CordonPath is where an operator says that a node is to be given nothing.
func CordonPath(node string) string { return "cordons/" + node }

// Place is a path of the control range taken apart. Node is set for nodes and cordons, Key for the others.
type Place struct {
	Family string // claims, cordons, nodes or resources
	Node   string
	Key    Key
}

// ErrForeign tells of a path in the control range that is no family of drm's.
var ErrForeign = errors.New("read key: it is none of drm's; a resource is resources/<kind>/<id>")

// ParsePath takes a path of the control range apart. The error says what is wrong with a malformed one,
// ErrForeign if it belongs to nothing we know.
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

// CheckID says what is wrong with an id of a resource or a node, or with a kind. An id is 1 to 256 bytes of
// letters, digits and . _ - ~ : @ + = and is neither . nor .. .
func CheckID(id string) error {
	switch {
	case id == "":
		return errors.New("read id: it is empty")
	case len(id) > maxIDBytes:
		return fmt.Errorf("read id: it has %d bytes; %d is the most", len(id), maxIDBytes)
	case !utf8.ValidString(id):
		return fmt.Errorf("read id %q: it is not valid UTF-8", id)
	case id == "." || id == "..":
		return fmt.Errorf("read id %q: it would be lost in a path", id)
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

// While a cluster is rolled from one release to the next, and back, old and new nodes read what the others store. So a
// new form is written only while every live node's key says that it reads it. CONTRIBUTING.md says how one is added.

// AllRead tells whether every live node reads a stored form, as this node sees it; false while it is not registered. It
// doesn't block and may be called from anywhere, as often as something is written.
func (l *Loop) AllRead(form string) bool {
	reads := l.reads.Load()
	return reads != nil && slices.Contains(*reads, form)
}

// AllRead tells whether every node that is there reads a stored form; false if there is none.
func (s *Snapshot) AllRead(form string) bool { return slices.Contains(*s.view.reads, form) }

// commonReads returns the stored forms that all of some nodes read.
func commonReads(members []*peer) *[]string {
	var common []string
	if len(members) > 0 {
		common = slices.DeleteFunc(slices.Clone(members[0].Reads), func(form string) bool {
			return slices.ContainsFunc(members, func(p *peer) bool { return !slices.Contains(p.Reads, form) })
		})
	}
	return &common
}
