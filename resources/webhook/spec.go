package webhook

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// What is promised of an event's delivery.
const (
	modeOnce        = "once"             // never sent again once it may have been sent, whatever the answer
	modeEffectively = "effectively_once" // sent again only after an answer that refused it
	modeAtLeast     = "at_least_once"    // sent again until an answer took it
)

// What to do with an event of which it can't be known whether it arrived.
const (
	doubtHold  = "hold" // until somebody decides
	doubtRetry = "retry"
	doubtDrop  = "drop"
	doubtProbe = "probe" // ask the receiver
)

// What of the order of events is kept.
const (
	orderNone   = "none"
	orderKey    = "key"    // among those with the same ordering_key
	orderStrict = "strict" // among all
)

// Where a webhook begins that has delivered nothing yet.
const (
	startNow    = "now"
	startOldest = "oldest"
)

// spec is what a webhook resource says. Fields left out have the values of defaults.
type spec struct {
	cluster.Shared
	post.Target
	resources.Shape[exprEnv]

	// Headers replaces the field of post.Target, because its values may be templates.
	Headers     map[string]headerValue      `json:"headers"`
	urlTemplate resources.Template[exprEnv] // nil: the url is the same for every event

	Topics      []string                           `json:"topics"`      // names, or globs
	Source      sourceSpec                         `json:"source"`      // in their place
	EventTypes  []string                           `json:"event_types"` // globs; empty: any
	Payload     string                             `json:"payload" oneof:"standard raw form cloudevents cloudevents-binary"`
	Delivery    string                             `json:"delivery" oneof:"once effectively_once at_least_once"`
	InDoubt     string                             `json:"in_doubt" oneof:"hold retry drop probe"`
	Probe       probeSpec                          `json:"probe"`
	Ordering    string                             `json:"ordering" oneof:"none key strict"`
	OrderingKey resources.Expression[exprEnv, any] `json:"ordering_key"`
	Start       string                             `json:"start" oneof:"now oldest"`
	Validate    string                             `json:"validate" oneof:"none options"` // ask for leave before the first event

	Timeout        cluster.Duration `json:"timeout" min:"100ms" max:"10m"` // of an attempt, connecting included
	ConnectTimeout cluster.Duration `json:"connect_timeout" min:"100ms" max:"5m"`
	Concurrency    int              `json:"concurrency" min:"1" max:"100"` // attempts at a time

	Retry      retrySpec      `json:"retry"`
	RateLimit  rateSpec       `json:"rate_limit"`
	HostLimit  hostSpec       `json:"host_limit"`
	Breaker    breakerSpec    `json:"breaker"`
	Disable    disableSpec    `json:"disable"`
	DeadLetter deadLetterSpec `json:"dead_letter"`
	Notify     notice.Spec    `json:"notify"`

	Network          resources.Network `json:"network"`
	MaxPayload       resources.Size    `json:"max_payload" min:"1B" max:"16MiB"`
	LogResponseBytes int               `json:"log_response_bytes" min:"0" max:"2048"` // of the answers on record
}

// probeSpec says how to ask the receiver whether it has an event: GET, with the headers and credentials of the webhook.
type probeSpec struct {
	URL    string `json:"url" holes:"filled"` // {id} in it stands for the event's id
	Seen   []int  `json:"seen"`
	Unseen []int  `json:"unseen"`
}

// retrySpec says when an event is sent again.
type retrySpec struct {
	Schedule      []cluster.Duration   `json:"schedule"` // the pause after each attempt; after one more the event is a dead letter
	Jitter        float64              `json:"jitter"`   // what part of a pause is left to chance, up or down
	RetryAfterMax cluster.Duration     `json:"retry_after_max" min:"0s" max:"168h"`
	OnStatus      []resources.Statuses `json:"on_status"` // an answer that is not among them makes a dead letter at once
}

// rateSpec bounds how many attempts begin.
type rateSpec struct {
	Rate  resources.Rate `json:"rate"` // empty: no bound
	Burst int            `json:"burst" min:"1" max:"1000000"`
}

// breakerSpec says when a receiver that fails is left alone for a while.
type breakerSpec struct {
	Failures int              `json:"failures" min:"0" max:"1000000"` // in a row; 0: never
	OpenFor  cluster.Duration `json:"open_for" min:"100ms" max:"24h"`
}

// disableSpec says when nothing more is delivered until the spec is put again.
type disableSpec struct {
	FailingFor cluster.Duration `json:"failing_for" min:"0s" max:"8760h"` // 0: never
	On410      bool             `json:"on_410"`
}

// deadLetterSpec says how much is kept of what could not be delivered.
type deadLetterSpec struct {
	Retention cluster.Duration `json:"retention" min:"0s" max:"8760h"`
	Max       int              `json:"max" min:"0" max:"1000000"`
	Topic     string           `json:"topic"`              // where a copy of each is published; empty: nowhere
	URL       string           `json:"url" holes:"filled"` // where a copy of each is posted
}

func defaultSpec() spec {
	retry := retrySpec{
		Jitter: 0.2, RetryAfterMax: cluster.Duration(24 * time.Hour),
		OnStatus: resources.StatusesOf("2xx", "3xx", "4xx", "5xx"),
	}
	for _, d := range []time.Duration{
		5 * time.Second, 5 * time.Minute, 30 * time.Minute, 2 * time.Hour, 5 * time.Hour,
		10 * time.Hour, 14 * time.Hour, 20 * time.Hour, 24 * time.Hour,
	} {
		retry.Schedule = append(retry.Schedule, cluster.Duration(d))
	}
	target := post.DefaultTarget()
	target.Connection = "" // depends on delivery
	return spec{
		Target:           target,
		Payload:          payloadStandard,
		Delivery:         modeEffectively,
		InDoubt:          doubtHold,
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
		MaxPayload:       256 << 10,
		LogResponseBytes: 2048,
	}
}

// parseSpec reads a spec strictly.
func parseSpec(raw []byte) (*spec, error) {
	s := defaultSpec()
	err := resources.Decode(raw, &s, s.checkTarget, s.check, s.checkProbe)
	switch {
	case s.Connection != "":
	case s.Delivery == modeAtLeast:
		s.Connection = post.Reuse
	default:
		s.Connection = post.Fresh // a kept connection that ends leaves its event in doubt
	}
	return &s, err
}

// reservedHeaders are those that a spec can't set, for they come from the event or are about the attempt.
func (s *spec) reservedHeaders() []string {
	own := []string{"User-Agent", headerAttempt, headerTrace}
	for name := range s.Headers {
		if strings.HasPrefix(strings.ToLower(name), "ce-") {
			own = append(own, name)
		}
	}
	return own
}

// check says which fields are wrong in themselves or don't fit together.
func (s *spec) check() error {
	const maxPauses, maxPause = 100, 30 * 24 * time.Hour
	errs := []error{
		s.Network.Check(),
		s.Source.check(),
		s.checkNotices(),
		resources.WrongIf(len(s.Topics) > 0 && s.Source.jetstream != nil, "source", "is given beside topics; a webhook has one of them"),
		resources.WrongIf(len(s.Topics) == 0 && s.Source.jetstream == nil, "topics", `is missing; name those to deliver, such as ["orders", "billing.*"]`),
		resources.WrongIf(s.Ordering == orderKey && s.OrderingKey.Empty(), "ordering_key",
			`is missing; an ordering by "key" needs one, such as "data.customer"`),
		resources.WrongIf(s.Ordering != orderKey && !s.OrderingKey.Empty(), "ordering_key", `is given, but ordering is not "key"`),
		resources.WrongIf(s.Method == http.MethodGet && (s.Payload != payloadStandard || !s.Transform.Empty()), "method",
			"is GET, which sends no body; leave out payload and transform, and put ${…} into url or headers"),
		resources.WrongIf(s.Validate != validateNone && s.urlTemplate != nil, "validate", "needs a url without ${…} from the event"),
		resources.WrongIf(len(s.Retry.Schedule) > maxPauses, "retry.schedule",
			fmt.Sprintf("has %d pauses; it may have %d", len(s.Retry.Schedule), maxPauses)),
		resources.WrongIf(s.Retry.Jitter < 0 || s.Retry.Jitter > 1, "retry.jitter", "is out of range; it must be from 0 to 1"),
	}
	for i, topic := range s.Topics {
		field, none := fmt.Sprintf("topics[%d]", i), `is not the name of a topic, or a glob such as "billing.*"`
		switch fixed := strings.ReplaceAll(topic, "*", ""); {
		case topic == "" || strings.Contains(topic, "/"):
			errs = append(errs, resources.Wrong(field, none))
		case fixed != "" && events.CheckTopic(fixed) != nil:
			errs = append(errs, resources.Overlooked(field, none+": topics have letters, digits and . _ - alone"))
		}
	}
	for i, pause := range s.Retry.Schedule {
		if pause < 0 || time.Duration(pause) > maxPause {
			errs = append(errs, resources.Wrong(fmt.Sprintf("retry.schedule[%d]", i), "is out of range; it must be from 0s to 720h"))
		}
	}
	return errors.Join(errs...)
}

func (s *spec) checkProbe() error {
	switch {
	case s.InDoubt != doubtProbe && s.Probe.URL != "":
		return resources.Wrong("probe.url", `is given, but in_doubt is not "probe"`)
	case s.InDoubt != doubtProbe:
		return nil
	case !strings.Contains(s.Probe.URL, "{id}"):
		return resources.Wrong("probe.url", `has no {id}, which stands for the event's id; give it https://host/path/{id}`)
	}
	return s.CheckURL(&s.Network, "probe.url", strings.ReplaceAll(s.Probe.URL, "{id}", "id"))
}

// hostSpec bounds the attempts to reach one receiver, whichever webhooks make them.
type hostSpec struct {
	Group       string         `json:"group"`                           // what counts as one receiver; empty: host and port of the url
	Rate        resources.Rate `json:"rate"`                            // of the whole cluster; empty: no bound
	Concurrency int            `json:"concurrency" min:"0" max:"10000"` // of a node, at a time; 0: any number
}

func (h hostSpec) isUnlimited() bool { return h.Rate == resources.Rate{} && h.Concurrency == 0 }

// headerValue is a value in a webhook's headers: a secret, or a template that is filled from each event.
type headerValue struct {
	secret   resources.Secret
	template resources.Template[exprEnv]
}

// UnmarshalJSON reads a template if the value has a ${…}, and otherwise a secret.
func (v *headerValue) UnmarshalJSON(b []byte) error {
	*v = headerValue{}
	var text string
	err := v.secret.UnmarshalJSON(b)
	if err == nil || json.Unmarshal(b, &text) != nil || strings.Contains(text, "${secret:") {
		return err
	}
	if err := v.template.UnmarshalText([]byte(text)); err != nil {
		v.template = nil // a running webhook goes on sending the text as it is
		return resources.Overlooked("", fmt.Sprintf(`has a ${…} that nothing fills in: %v; for a secret write {"from_env": "NAME"}`, err))
	}
	return nil
}

// checkTarget compiles the templates in url and headers, and checks the target. It leaves in s.Target the parts that
// are the same for every event: the url has an asterisk for each expression, and the headers have no templates.
func (s *spec) checkTarget() error {
	if err := s.compileURL(); err != nil {
		return err
	}
	s.Target.Headers = resources.Headers{}
	for name, v := range s.Headers {
		s.Target.Headers[name] = v.secret
	}
	err := s.Target.Check(&s.Network, s.reservedHeaders()...)
	for name, v := range s.Headers {
		if v.template != nil {
			delete(s.Target.Headers, name)
		}
	}
	return err
}

func (s *spec) compileURL() error {
	var t resources.Template[exprEnv]
	if err := t.UnmarshalText([]byte(s.URL)); err != nil {
		return resources.Wrong("url", fmt.Sprintf("has a ${…} that nothing fills in: %v; for a secret write ${secret:name}", err))
	}
	whole, fixed := t.Outline()
	if whole == fixed {
		return nil
	}
	if _, rest, _ := strings.Cut(fixed, "://"); !strings.ContainsAny(rest, "/?") {
		return resources.Wrong("url", "has a ${…} before its path: an event can't choose the host")
	}
	s.URL, s.urlTemplate = whole, t
	return nil
}

// fillHeaders sets the headers that depend on the event.
func (s *spec) fillHeaders(h http.Header, values func() exprEnv) error {
	for name, v := range s.Headers {
		if v.template == nil {
			continue
		}
		value, err := v.template.FillHeader(values())
		if err != nil {
			return fmt.Errorf("set header %s: %w", name, err)
		}
		h.Set(name, value)
	}
	return nil
}

// exprEnv are what the expressions of a spec may name.
type exprEnv struct {
	ID         string            `expr:"id"`
	Topic      string            `expr:"topic"`
	Type       string            `expr:"type"`
	Source     string            `expr:"source"`
	Subject    string            `expr:"subject"`
	Schema     string            `expr:"schema"`
	Time       time.Time         `expr:"time"`
	Extensions map[string]string `expr:"extensions"`
	Data       any               `expr:"data"` // as JSON has it; text when it is none
}

func newExprEnv(e *events.Event) exprEnv {
	return exprEnv{
		ID: e.ID, Topic: e.Topic, Type: e.Type, Source: e.Source, Subject: e.Subject, Schema: e.Schema,
		Time: e.Time, Extensions: e.Extensions, Data: resources.ParseData(e.Data),
	}
}

// lazyExprEnv returns a function that parses the event's data when it is first called.
func lazyExprEnv(e events.Event) func() exprEnv {
	var cached *exprEnv
	return func() exprEnv {
		if cached == nil {
			cached = new(newExprEnv(&e))
		}
		return *cached
	}
}

// selects tells whether an event is to be delivered. An error is about the filter and this very event.
func (s *spec) selects(e *events.Event) (bool, error) {
	if len(s.EventTypes) > 0 && !matchAny(s.EventTypes, e.Type) {
		return false, nil
	}
	if s.Filter.Empty() {
		return true, nil
	}
	return s.Wants(newExprEnv(e))
}

// orderingKeyOf returns what an event has in common with those that it must not overtake, for an ordering by key.
func (s *spec) orderingKeyOf(e *events.Event) (string, error) {
	key, err := s.OrderingKey.Eval(newExprEnv(e))
	if err != nil {
		return "", fmt.Errorf("evaluate ordering_key: %w", err)
	}
	return fmt.Sprint(key), nil
}

// isRetryable tells whether an event that was answered so is sent again. Wrong credentials, and what HTTP doesn't foresee,
// say nothing about the event.
func (r *retrySpec) isRetryable(status int) bool {
	return status == 401 || status == 403 || status < 200 || status > 599 || resources.HasStatus(r.OnStatus, status)
}

// checkNotices says what is wrong with where notices go. A webhook must not deliver its own notices: failing to would
// make more of them.
func (s *spec) checkNotices() error {
	var errs []error
	for field, topic := range map[string]string{"notify.topic": s.Notify.Topic, "dead_letter.topic": s.DeadLetter.Topic} {
		if topic == "" {
			continue
		}
		own := matchAny(s.Topics, topic)
		errs = append(errs,
			notice.CheckTopic(field, topic),
			resources.WrongIf(own, field, "is one of this webhook's own topics; name another one"))
	}
	if s.DeadLetter.URL != "" {
		errs = append(errs, s.CheckURL(&s.Network, "dead_letter.url", s.DeadLetter.URL))
	}
	return errors.Join(errs...)
}
