package webhook

import (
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
