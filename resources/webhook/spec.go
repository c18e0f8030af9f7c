package webhook

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// The delivery modes.
const (
	modeOnce        = "once"             // never sent again once it may have been sent, whatever the response
	modeEffectively = "effectively_once" // sent again only after a response that refused it
	modeAtLeast     = "at_least_once"    // sent again until a response accepts it
)

// The policies for an event that may or may not have arrived.
const (
	doubtHold  = "hold" // wait for an operator
	doubtRetry = "retry"
	doubtDrop  = "drop"
	doubtProbe = "probe" // query the receiver
)

// The ordering guarantees.
const (
	orderNone   = "none"
	orderKey    = "key"    // among events with the same ordering_key
	orderStrict = "strict" // among all events
)

// The positions at which a new webhook can start.
const (
	startNow    = "now"
	startOldest = "oldest"
)

// spec is the configuration of a webhook. Omitted fields have the values of defaultSpec.
type spec struct {
	cluster.Shared
	placeholder.Request[requestEnv]
	httpclient.Target
	expr.Shape[exprEnv]

	probeURL  placeholder.URL[requestEnv]
	copies    *placeholder.Request[requestEnv] // to dead_letter.url; nil without one
	urlVaries bool                             // the url depends on the event

	parseShared func(*events.Event) any // returns the data for the filter from the node's parseCache; nil outside a run

	Topics        []string                      `json:"topics"`      // names or globs
	Source        sourceSpec                    `json:"source"`      // instead of Topics
	EventTypes    []string                      `json:"event_types"` // globs; empty matches any type
	Payload       string                        `json:"payload" oneof:"standard raw form cloudevents cloudevents-binary"`
	Delivery      string                        `json:"delivery" oneof:"once effectively_once at_least_once"`
	InDoubt       string                        `json:"in_doubt" oneof:"hold retry drop probe"`
	InDoubtStatus []specs.Statuses              `json:"in_doubt_status"` // responses after which the receiver may have the event
	Probe         probeSpec                     `json:"probe"`
	Ordering      string                        `json:"ordering" oneof:"none key strict"`
	OrderingKey   expr.Expression[exprEnv, any] `json:"ordering_key"`
	Start         string                        `json:"start" oneof:"now oldest"`
	// the handshake before the first event
	Validate string `json:"validate" oneof:"none options"`

	Timeout        cluster.Duration `json:"timeout" min:"100ms" max:"10m"` // of one attempt, including the connect
	ConnectTimeout cluster.Duration `json:"connect_timeout" min:"100ms" max:"5m"`
	Concurrency    int              `json:"concurrency" min:"1" max:"100"` // the most requests in flight

	Retry      retrySpec            `json:"retry"`
	RateLimit  rateSpec             `json:"rate_limit"`
	HostLimit  pacing.HostLimitSpec `json:"host_limit"`
	Breaker    breakerSpec          `json:"breaker"`
	Disable    disableSpec          `json:"disable"`
	DeadLetter deadLetterSpec       `json:"dead_letter"`
	Notify     notice.Spec          `json:"notify"`

	Network          egress.Network `json:"network"`
	MaxPayload       specs.Size     `json:"max_payload" min:"0B" max:"16MiB"`      // 0 for no limit
	LogResponseBytes int            `json:"log_response_bytes" min:"0" max:"2048"` // stored of each response
}

// probeSpec configures the request that queries the receiver for an event: a GET with the webhook's headers and
// credentials.
type probeSpec struct {
	URL    string `json:"url" holes:"filled"` // {id} is replaced by the event's id
	Seen   []int  `json:"seen"`
	Unseen []int  `json:"unseen"`
}

// retrySpec configures when an event is sent again.
type retrySpec struct {
	// the delay after each attempt; one more failure makes a dead letter
	Schedule      []cluster.Duration `json:"schedule"`
	Jitter        float64            `json:"jitter"` // the fraction by which a delay varies randomly, up or down
	RetryAfterMax cluster.Duration   `json:"retry_after_max" min:"0s" max:"168h"`
	OnStatus      []specs.Statuses   `json:"on_status"` // any other status makes a dead letter immediately
}

// rateSpec limits the rate at which attempts start.
type rateSpec struct {
	Rate  specs.Rate `json:"rate"` // zero for no limit
	Burst int        `json:"burst" min:"1" max:"1000000"`
}

// breakerSpec configures the circuit breaker.
type breakerSpec struct {
	Failures int              `json:"failures" min:"0" max:"1000000"` // consecutive failures that open it; 0 for never
	OpenFor  cluster.Duration `json:"open_for" min:"100ms" max:"24h"`
}

// disableSpec configures when the webhook stops delivering until its spec is put again.
type disableSpec struct {
	FailingFor cluster.Duration `json:"failing_for" min:"0s" max:"8760h"` // 0 for never
	On410      bool             `json:"on_410"`
}

// deadLetterSpec configures how many dead letters are retained, for how long, and where copies are sent.
type deadLetterSpec struct {
	Retention cluster.Duration `json:"retention" min:"0s" max:"8760h"`
	Max       int              `json:"max" min:"0" max:"1000000"`
	Topic     string           `json:"topic"`              // receives a copy of each; optional
	URL       string           `json:"url" holes:"filled"` // receives a copy of each by POST; optional
}

// defaultSpec returns a spec with the default of every field.
func defaultSpec() spec {
	retry := retrySpec{
		Jitter: 0.2, RetryAfterMax: cluster.Duration(24 * time.Hour),
		OnStatus: specs.StatusesOf("2xx", "3xx", "4xx", "5xx"),
	}
	for _, d := range []time.Duration{
		5 * time.Second, 5 * time.Minute, 30 * time.Minute, 2 * time.Hour, 5 * time.Hour,
		10 * time.Hour, 14 * time.Hour, 20 * time.Hour, 24 * time.Hour,
	} {
		retry.Schedule = append(retry.Schedule, cluster.Duration(d))
	}
	target := httpclient.DefaultTarget()
	target.Connection = "" // the default depends on delivery; see parseSpec
	return spec{
		Target:           target,
		Payload:          payloadStandard,
		Delivery:         modeEffectively,
		InDoubt:          doubtHold,
		InDoubtStatus:    specs.StatusesOf("504", "524"), // a gateway has forwarded the event, and timed out
		Probe:            probeSpec{Seen: []int{200, 204}, Unseen: []int{404}},
		Ordering:         orderNone,
		Start:            startNow,
		Validate:         validateNone,
		Timeout:          cluster.Duration(15 * time.Second),
		ConnectTimeout:   cluster.Duration(5 * time.Second),
		Concurrency:      4,
		Retry:            retry,
		RateLimit:        rateSpec{Burst: 1},
		Breaker:          breakerSpec{Failures: 10, OpenFor: cluster.Duration(30 * time.Second)},
		Disable:          disableSpec{FailingFor: cluster.Duration(120 * time.Hour), On410: true},
		DeadLetter:       deadLetterSpec{Retention: cluster.Duration(168 * time.Hour), Max: 10_000},
		LogResponseBytes: 2048,
	}
}

// parseSpec decodes a spec strictly, applies the defaults and validates it. It returns the spec even with an error.
func parseSpec(raw []byte) (*spec, error) {
	s := defaultSpec()
	err := specs.Decode(raw, &s, s.checkTarget, s.check, s.checkProbe)
	switch {
	case s.Connection != "":
	case s.Delivery == modeAtLeast:
		s.Connection = httpclient.Reuse
	default:
		s.Connection = httpclient.Fresh // a reused connection that closes leaves its event in doubt
	}
	return &s, err
}

// reservedHeaders returns the headers that a spec can't set, because their values come from the event or the attempt.
func (s *spec) reservedHeaders() []string {
	own := []string{headerAttempt, headerTrace}
	for name := range s.Headers {
		if strings.HasPrefix(strings.ToLower(name), "ce-") {
			own = append(own, name)
		}
	}
	return own
}

// check validates the fields and their combinations, except those of checkTarget and checkProbe.
func (s *spec) check() error {
	const maxPauses, maxPause = 100, 30 * 24 * time.Hour
	errs := []error{
		s.Network.Check(),
		s.Source.check(),
		s.checkNotices(),
		s.checkInDoubtStatus(),
		specs.InvalidIf(len(s.Topics) > 0 && s.Source.jetstream != nil, "source", "is set together with topics; use only one of them"),
		specs.InvalidIf(len(s.Topics) == 0 && s.Source.jetstream == nil, "topics", `is missing; list the topics to deliver, such as ["orders", "billing.*"]`),
		specs.InvalidIf(s.Ordering == orderKey && s.OrderingKey.Empty(), "ordering_key",
			`is missing; an ordering by "key" needs one, such as "data.customer"`),
		specs.InvalidIf(s.Ordering != orderKey && !s.OrderingKey.Empty(), "ordering_key", `is given, but ordering is not "key"`),
		specs.InvalidIf(s.Method == http.MethodGet && (s.Payload != payloadStandard || !s.Transform.Empty()), "method",
			"is GET, which sends no body; leave out payload and transform, and put ${…} into url or headers"),
		specs.InvalidIf(s.Validate != validateNone && s.urlVaries, "validate", "needs a url without ${…} from the event"),
		specs.InvalidIf(len(s.Retry.Schedule) > maxPauses, "retry.schedule",
			fmt.Sprintf("has %d delays; the maximum is %d", len(s.Retry.Schedule), maxPauses)),
		specs.InvalidIf(s.Retry.Jitter < 0 || s.Retry.Jitter > 1, "retry.jitter", "is out of range; it must be from 0 to 1"),
	}
	for i, topic := range s.Topics {
		field, none := fmt.Sprintf("topics[%d]", i), `is not the name of a topic, or a glob such as "billing.*"`
		switch fixed := strings.ReplaceAll(topic, "*", ""); {
		case topic == "" || strings.Contains(topic, "/"):
			errs = append(errs, specs.Invalid(field, none))
		case fixed != "" && events.CheckTopic(fixed) != nil:
			errs = append(errs, specs.Tolerated(field, none+": topic names may contain only letters, digits and . _ -"))
		}
	}
	for i, pause := range s.Retry.Schedule {
		if pause < 0 || time.Duration(pause) > maxPause {
			errs = append(errs, specs.Invalid(fmt.Sprintf("retry.schedule[%d]", i), "is out of range; it must be from 0s to 720h"))
		}
	}
	return errors.Join(errs...)
}

// checkInDoubtStatus rejects statuses that have another meaning. A 2xx is left to success, and the others are refusals
// on which drm acts: it reloads credentials, disables the webhook or slows down.
func (s *spec) checkInDoubtStatus() error {
	for status := http.StatusOK; status < http.StatusMultipleChoices; status++ {
		if specs.HasStatus(s.InDoubtStatus, status) {
			return specs.Invalid("in_doubt_status", fmt.Sprintf("includes %d; use success to decide which 2xx responses count as delivered", status))
		}
	}
	for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusGone, http.StatusTooManyRequests} {
		if specs.HasStatus(s.InDoubtStatus, status) {
			return specs.Invalid("in_doubt_status", fmt.Sprintf(
				`includes %d, which always means that the event was refused; list a gateway's statuses, such as ["502", "504", "524"]`, status))
		}
	}
	return nil
}

// checkProbe validates probe.url, which is required if in_doubt is "probe" and not allowed otherwise.
func (s *spec) checkProbe() error {
	return s.probeURL.Compile("probe.url", s.Probe.URL, s.Secrets, s.Auth.NeedsToken(), func(field, plain string) error {
		switch {
		case s.InDoubt != doubtProbe:
			return specs.InvalidIf(plain != "", field, `is given, but in_doubt is not "probe"`)
		case !strings.Contains(s.probeURL.Outline, "{id}") && !s.probeURL.Template.Uses("id"):
			return specs.Invalid(field, `has no {id}, which stands for the event's id; give it https://host/path/{id}`)
		}
		return s.Network.CheckURL(field, strings.ReplaceAll(plain, "{id}", "id"))
	})
}

// exprEnv holds the variables that the expressions of a spec can use.
type exprEnv struct {
	ID         string            `expr:"id"`
	Topic      string            `expr:"topic"`
	Type       string            `expr:"type"`
	Source     string            `expr:"source"`
	Subject    string            `expr:"subject"`
	Schema     string            `expr:"schema"`
	Time       time.Time         `expr:"time"`
	Extensions map[string]string `expr:"extensions"`
	Data       any               `expr:"data"` // parsed JSON, or a string if the data is not JSON
}

// newExprEnv returns the variables for e. It parses the event's data.
func newExprEnv(e *events.Event) exprEnv { return newExprEnvWith(e, expr.ParseData(e.Data)) }

// newExprEnvWith returns the variables for e, whose data is parsed already.
func newExprEnvWith(e *events.Event, data any) exprEnv {
	return exprEnv{
		ID: e.ID, Topic: e.Topic, Type: e.Type, Source: e.Source, Subject: e.Subject, Schema: e.Schema,
		Time: e.Time, Extensions: e.Extensions, Data: data,
	}
}

// lazyExprEnv returns a function that calls newExprEnv on first use and caches the result.
func lazyExprEnv(e events.Event) func() exprEnv {
	var cached *exprEnv
	return func() exprEnv {
		if cached == nil {
			cached = new(newExprEnv(&e))
		}
		return *cached
	}
}

// classifyEvent reports whether the spec selects e, and returns its ordering key, if events are ordered by key.
func (s *spec) classifyEvent(e *events.Event) (selected bool, key string, err error) {
	selected, err = s.selects(e)
	if err == nil && selected && s.Ordering == orderKey {
		key, err = s.orderingKeyOf(e)
	}
	return selected, key, err
}

var nowCall = regexp.MustCompile(`\bnow\s*\(`)

// readsClock reports whether filter may call now(), and so may decide differently when it sees an event again.
func readsClock(filter string) bool { return nowCall.MatchString(filter) }

// selects reports whether e passes event_types and filter. An error means that the filter can't be evaluated on this
// event.
func (s *spec) selects(e *events.Event) (bool, error) {
	if len(s.EventTypes) > 0 && !matchAny(s.EventTypes, e.Type) {
		return false, nil
	}
	if s.Filter.Empty() {
		return true, nil
	}
	if s.parseShared != nil {
		return s.Wants(newExprEnvWith(e, s.parseShared(e)))
	}
	return s.Wants(newExprEnv(e))
}

// orderingKeyOf evaluates ordering_key on e. Events with the same key are delivered in order.
func (s *spec) orderingKeyOf(e *events.Event) (string, error) {
	key, err := s.OrderingKey.Eval(newExprEnv(e))
	if err != nil {
		return "", fmt.Errorf("evaluate ordering_key: %w", err)
	}
	return fmt.Sprint(key), nil
}

// isRetryable reports whether an event is sent again after a response with the given status. Authentication failures
// and statuses outside 200 to 599 are always retried, because they are not about the event.
func (r *retrySpec) isRetryable(status int) bool {
	return status == 401 || status == 403 || status < 200 || status > 599 || specs.HasStatus(r.OnStatus, status)
}

// delayAfter returns the delay after the given attempt, counted from 1: its step of the schedule, with jitter.
func (r *retrySpec) delayAfter(attempt int) time.Duration {
	if len(r.Schedule) == 0 {
		return 0
	}
	step := time.Duration(r.Schedule[min(max(attempt, 1), len(r.Schedule))-1])
	spread := time.Duration(r.Jitter * float64(step))
	return pacing.Jitter(step-spread, step+spread)
}

// checkNotices validates the destinations of notices and dead-letter copies. A webhook must not deliver its own
// notices, because each failure to do so would produce more.
func (s *spec) checkNotices() error {
	var errs []error
	for field, topic := range map[string]string{"notify.topic": s.Notify.Topic, "dead_letter.topic": s.DeadLetter.Topic} {
		if topic == "" {
			continue
		}
		own := matchAny(s.Topics, topic)
		errs = append(errs,
			notice.CheckTopic(field, topic),
			specs.InvalidIf(own, field, "is one of this webhook's own topics; use a different topic"))
	}
	if s.DeadLetter.URL != "" {
		errs = append(errs, s.checkCopyURL())
	}
	return errors.Join(errs...)
}

// copiesToReceiver reports whether dead_letter.url has the same origin as the webhook's receiver.
func (s *spec) copiesToReceiver() bool {
	own, err := url.Parse(s.URL.Outline)
	to, copyErr := url.Parse(s.copies.URL.Outline)
	return err == nil && copyErr == nil && httpclient.SameOrigin(own, to)
}

// copyTarget returns the target for copies of dead letters. It has the webhook's headers and credentials only if
// copiesToReceiver is true.
func (s *spec) copyTarget() httpclient.Target {
	target := httpclient.DefaultTarget()
	if s.copiesToReceiver() {
		target.Endpoint = s.Endpoint
	}
	target.Description, target.Signing = s.copies, s.Signing
	return target
}

// hasLazyCursor reports whether the spec skips events of topics, and would skip the same ones if it read them again.
func (s *spec) hasLazyCursor() bool {
	return s.Source.jetstream == nil && (len(s.EventTypes) > 0 || !s.Filter.Empty()) && !readsClock(s.Filter.String())
}
