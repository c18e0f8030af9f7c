package sink

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// Spec is the "sink" field of a resource's spec. The zero Spec is {"type": "stdout"}. Call Check after decoding.
type Spec struct {
	target targetSpec // nil means stdout with its defaults
	// Hashes that are equal for sinks that are written alike, and for those at one server; see footprint.Holding.
	name, server uint64
}

// targetSpec is the spec of one sink type.
type targetSpec interface {
	shared() *commonSpec
	check() error
	open(to Sink) target // to has no target yet
}

// Values of on_error, the policy for messages that the target refuses or does not accept within retry.give_up.
const (
	errorBlock      = "block"       // drop messages that are known to be bad, and retry all others without a time limit
	errorDrop       = "drop"        // drop them
	errorDeadLetter = "dead_letter" // publish them to a topic
)

// Values of format, the encoding of a message.
const (
	formatCloudEvents = "cloudevents"
	formatRaw         = "raw"        // the data unchanged
	formatJSONLines   = "jsonl"      // the data as one line of JSON
	formatJSONArray   = "json_array" // the data of a batch as one JSON array
)

// commonSpec holds the fields that every sink type has.
type commonSpec struct {
	Type   string `json:"type"`
	Format string `json:"format" oneof:"cloudevents raw jsonl json_array"`
	Batch  struct {
		Max    int              `json:"max" min:"1" max:"1000"`   // messages per attempt
		Linger cluster.Duration `json:"linger" min:"0s" max:"1m"` // how long a partial batch waits for more messages
	} `json:"batch"`
	Retry struct {
		Initial cluster.Duration `json:"initial" min:"10ms" max:"10m"`
		Max     cluster.Duration `json:"max" min:"10ms" max:"1h"`
		Jitter  string           `json:"jitter" oneof:"full equal none"`
		// time limit for retries; ignored if on_error is block
		GiveUp cluster.Duration `json:"give_up" min:"1s" max:"168h"`
	} `json:"retry"`
	OnError    string `json:"on_error" oneof:"block drop dead_letter"`
	DeadLetter struct {
		Topic string `json:"topic"`
	} `json:"dead_letter"`
}

func defaultCommon(sink string, batch int) commonSpec {
	c := commonSpec{Type: sink, Format: formatCloudEvents, OnError: errorBlock}
	c.Batch.Max = batch
	c.Retry.Initial = cluster.Duration(200 * time.Millisecond)
	c.Retry.Max = cluster.Duration(30 * time.Second)
	c.Retry.Jitter = pacing.JitterFull
	c.Retry.GiveUp = cluster.Duration(time.Minute)
	return c
}

// backoff returns a new backoff with the spec's retry settings.
func (c *commonSpec) backoff() pacing.Backoff {
	return pacing.Backoff{Initial: time.Duration(c.Retry.Initial), Max: time.Duration(c.Retry.Max), Jitter: c.Retry.Jitter}
}

// shared implements targetSpec for the types that embed commonSpec.
func (c *commonSpec) shared() *commonSpec { return c }

// check validates on_error and dead_letter against each other.
func (c *commonSpec) check() error {
	switch topic := c.DeadLetter.Topic; {
	case c.OnError != errorDeadLetter && topic != "":
		return specs.Invalid("dead_letter", `is set, but on_error is not "dead_letter"`)
	case c.OnError == errorDeadLetter && topic == "":
		return specs.Invalid("dead_letter.topic", "is missing; it names the topic for dead letters")
	case topic != "":
		return checkTopic("dead_letter.topic", topic)
	}
	return nil
}

// checkFormat returns an error if the sink's type does not have its format.
func (c *commonSpec) checkFormat() error {
	hasLines := c.Type == metrics.SinkStdout || c.Type == metrics.SinkFile
	switch {
	case c.Type == metrics.SinkHTTP:
	case c.Format == formatJSONArray:
		return specs.Invalid("format", `is "json_array", which only the sink http has; choose another format`)
	case c.Format == formatJSONLines && !hasLines:
		return specs.Invalid("format", `is "jsonl", which only the sinks http, file and stdout have; choose another format`)
	}
	return nil
}

// remoteSpec holds the fields of the sink types that send over a network.
type remoteSpec struct {
	commonSpec

	Timeout cluster.Duration `json:"timeout" min:"100ms" max:"10m"` // per attempt
}

func defaultRemote(sink string, batch int) remoteSpec {
	return remoteSpec{commonSpec: defaultCommon(sink, batch), Timeout: cluster.Duration(10 * time.Second)}
}

// timeoutError returns the error for an attempt that exceeded the timeout.
func (r *remoteSpec) timeoutError() error {
	return batchError{fmt.Errorf("no response within %s (timeout)", time.Duration(r.Timeout))}
}

// specDefaults maps each sink type to a constructor of its spec with default values.
var specDefaults = map[string]func() targetSpec{
	metrics.SinkStdout:  func() targetSpec { return defaultStdout() },
	metrics.SinkFile:    func() targetSpec { return defaultFile() },
	metrics.SinkHTTP:    func() targetSpec { return defaultHTTP() },
	metrics.SinkEvent:   func() targetSpec { return defaultEvent() },
	metrics.SinkNATS:    func() targetSpec { return defaultNATS() },
	metrics.SinkReceive: func() targetSpec { return defaultReceive() },
	metrics.SinkRedis:   func() targetSpec { return defaultRedis() },
}

var nameSeed = maphash.MakeSeed()

// zeroSpec is the sink of every resource whose spec has no "sink" field. It is shared, because there are many such
// resources.
var zeroSpec = defaultStdout()

// resolved returns the type-specific spec, which is zeroSpec for the zero Spec.
func (s Spec) resolved() targetSpec {
	if s.target == nil {
		return zeroSpec
	}
	return s.target
}

// Type returns the name of the sink, one of metrics.SinkNames.
func (s Spec) Type() string { return s.resolved().shared().Type }

// Check validates the fields without accessing files or the network.
func (s *Spec) Check() error {
	k := s.resolved()
	return specs.Within("sink", errors.Join(k.shared().check(), k.shared().checkFormat(), k.check()))
}

// SpecTypes returns the sorted names of the sink types, for the schema.
func (*Spec) SpecTypes() []string { return slices.Sorted(maps.Keys(specDefaults)) }

// UnmarshalJSON decodes the spec strictly. The allowed fields depend on "type".
func (s *Spec) UnmarshalJSON(b []byte) error {
	var head struct {
		Type   any `json:"type"`
		Format any `json:"format"`
		URL    any `json:"url"`
	}
	if err := json.Unmarshal(b, &head); err != nil {
		return specs.Invalid("", `is not an object; use one such as {"type": "stdout"}`)
	}
	name, _ := head.Type.(string)
	known := strings.Join(slices.Sorted(maps.Keys(specDefaults)), ", ")
	switch {
	case head.Type == nil:
		return specs.Invalid("type", "is missing; known types are "+known)
	case specDefaults[name] == nil:
		return specs.Invalid("type", fmt.Sprintf("is %q; known types are %s", fmt.Sprint(head.Type), known))
	}
	k := specDefaults[name]()
	if name == metrics.SinkHTTP && (head.Format == formatJSONLines || head.Format == formatJSONArray) {
		k.shared().Batch.Max = defaultDataBatch
	}
	*s = Spec{}
	err := specs.Decode(b, k)
	// a spec equal to the default stays the zero Spec, which saves memory
	if out, ok := k.(*stdoutSpec); !ok || *out != *zeroSpec {
		address, _ := head.URL.(string)
		*s = Spec{k, maphash.Bytes(nameSeed, b), maphash.String(nameSeed, name+" "+httpx.HostOf(address))}
	}
	return err
}
