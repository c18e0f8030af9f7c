package websocket

import (
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/sink"
)

// How to ask the other side whether it is still there.
const (
	pingControl = "control" // a ping frame, which every websocket answers by itself
	pingMessage = "message" // a text message, for services that count nothing else
	pingNone    = "none"    // don't; then idle_timeout must tell
)

// What a message of the other side may have done.
const (
	doReconnect   = "reconnect"
	doResubscribe = "resubscribe"
	doNewSession  = "new_session" // connect again, and resume nothing
	doNewToken    = "new_token"   // reconnect with new tokens, and resume
	doFatal       = "fatal"       // not again until the spec changes
)

// spec is what a websocket resource says. Fields left out have the values of defaults. What few use is behind pointers,
// for there may be ten thousands of specs in memory.
type spec struct {
	cluster.Shared

	URL          string            `json:"url" holes:"filled"`
	URLFrom      *urlFrom          `json:"url_from"`
	Headers      resources.Headers `json:"headers"`
	Subprotocols []string          `json:"subprotocols"`
	Auth         post.Auth         `json:"auth"`
	TLS          resources.TLS     `json:"tls"`
	Network      resources.Network `json:"network"`
	Secrets      resources.Secrets `json:"secrets"` // for ${secret:name} in what is sent

	Handshake []step         `json:"handshake"`
	Requests  []request      `json:"subscribe_http"` // made after the handshake, for services that take subscriptions by HTTP
	Subscribe []template     `json:"subscribe"`      // sent in order after that
	Keepalive *keepaliveSpec `json:"keepalive_http"`
	Resume    *resumeSpec    `json:"resume"`
	Reply     replyRules     `json:"reply"`
	Control   []controlSpec  `json:"control"`
	SendRate  resources.Rate `json:"send_rate"` // of messages, all of them together
	EmitGaps  bool           `json:"emit_gaps"`

	resources.Shape[terms]
	Items  value     `json:"items"` // a list in a message of which each element is one to hand on; empty: the message is
	ID     value     `json:"id"`    // of the event that a message becomes
	Sink   sink.Spec `json:"sink"`
	Binary string    `json:"binary" oneof:"base64"` // how binary messages are put into an event

	HandshakeTimeout cluster.Duration `json:"handshake_timeout" min:"100ms" max:"5m"` // from the name look-up to the answer
	WriteTimeout     cluster.Duration `json:"write_timeout" min:"100ms" max:"5m"`
	IdleTimeout      cluster.Duration `json:"idle_timeout" min:"0s" max:"168h"` // without a message; 0: any time
	MaxLifetime      cluster.Duration `json:"max_lifetime" min:"0s" max:"8760h"`

	MaxMessageSize      resources.Size `json:"max_message_size" min:"1B" max:"1GiB"` // as it is sent
	MaxDecompressedSize resources.Size `json:"max_decompressed_size" min:"1B" max:"1GiB"`
	Compression         bool           `json:"compression"`
	Decompress          string         `json:"decompress" oneof:"auto none gzip deflate"` // what the service has compressed itself
	ValidateUTF8        bool           `json:"validate_utf8"`

	Ping         pingSpec               `json:"ping"`
	Reconnect    resources.Reconnect    `json:"reconnect"`
	ConnectLimit resources.ConnectLimit `json:"connect_limit"`
	Buffer       sink.BufferSpec        `json:"buffer"`

	CloseCodes      closeCodes `json:"close_codes"`
	CloseOnHandover int        `json:"close_on_handover" min:"1000" max:"4999"`

	Notify notice.Spec `json:"notify"`
}

type (
	condition = resources.Expression[terms, bool]
	value     = resources.Expression[terms, any]
)

// call is a request by HTTP beside the websocket.
type call struct {
	post.Endpoint

	Method  string           `json:"method" oneof:"GET POST PUT PATCH"`
	Body    template         `json:"body"`
	Timeout cluster.Duration `json:"timeout" min:"100ms" max:"5m"`

	urlTemplate template // nil if the URL has no expressions; otherwise URL is its outline
}

func defaultCall() call { return call{Method: "POST", Timeout: cluster.Duration(10 * time.Second)} }

// urlFrom says how to ask for the url of each connection.
type urlFrom struct {
	call
	Extract resources.Expression[answerTerms, any] `json:"extract"`
}

// request subscribes.
type request struct{ call }

// keepaliveSpec is a request that is repeated while the connection is open.
type keepaliveSpec struct {
	call
	Interval cluster.Duration `json:"interval" min:"100ms" max:"24h"`
}

// UnmarshalJSON reads the field with its defaults.
func (k *keepaliveSpec) UnmarshalJSON(b []byte) error {
	type fields keepaliveSpec
	k.call, k.Interval = defaultCall(), cluster.Duration(30*time.Minute)
	return resources.Decode(b, (*fields)(k))
}

// step is one step of the handshake: something to wait for, or to send.
type step struct {
	Expect  condition        `json:"expect"`
	Timeout cluster.Duration `json:"timeout" min:"100ms" max:"10m"`
	Fatal   condition        `json:"fatal"` // instead of what was expected: not again until the spec changes
	Send    template         `json:"send"`
	Deliver bool             `json:"deliver"` // the sink gets the expected message too
}

// resumeSpec says how to go on where a connection ended, here or on another node.
type resumeSpec struct {
	Capture      map[string]value `json:"capture"`
	Send         template         `json:"send"` // instead of subscribe
	URL          template         `json:"url"`
	MaxAge       cluster.Duration `json:"max_age" min:"1s" max:"8760h"`
	PersistEvery cluster.Duration `json:"persist_every" min:"100ms" max:"1h"`
	Unlimited    bool             `json:"unlimited"` // connections that resume don't count for the rate of connect_limit

	InvalidWhen resources.Expression[refusalTerms, bool] `json:"invalid_when"`
}

// controlSpec says what to do because of which messages.
type controlSpec struct {
	When condition `json:"when"`
	Do   string    `json:"do" oneof:"reconnect resubscribe new_session new_token fatal"`
}

type pingSpec struct {
	Type     string           `json:"type" oneof:"control message none"`
	Interval cluster.Duration `json:"interval" min:"100ms" max:"24h"`
	From     value            `json:"interval_from"` // in a message of the server, for its connection
	Timeout  cluster.Duration `json:"timeout" min:"100ms" max:"24h"`
	Message  template         `json:"message"` // of type message
	Pong     condition        `json:"pong"`    // which messages say no more than that the server is there; they are not handed on
}

// closeCodes say how to take some close codes of the other side; see spec.pace for the rest.
type closeCodes struct {
	Fatal    []int `json:"fatal"`     // don't connect again until the spec changes
	NoResume []int `json:"no_resume"` // what was captured is void
	Slow     []int `json:"slow"`      // wait 5 to 30 s
}

func defaults() spec {
	second := func(n int) cluster.Duration { return cluster.Duration(time.Duration(n) * time.Second) }
	return spec{
		Binary:              "base64",
		EmitGaps:            true,
		HandshakeTimeout:    second(10),
		WriteTimeout:        second(10),
		MaxMessageSize:      1 << 20,
		MaxDecompressedSize: 1 << 20,
		Decompress:          inflateAuto,
		ValidateUTF8:        true,
		Ping:                pingSpec{Type: pingControl, Interval: second(20), Timeout: second(20)},
		Reconnect:           resources.DefaultReconnect(time.Second, time.Minute),
		ConnectLimit:        resources.DefaultConnectLimit(),
		Buffer:              sink.BufferSpec{MaxMessages: 1024, MaxBytes: 4 << 20, OnFull: sink.FullBlock},
		CloseCodes:          closeCodes{Slow: []int{1008, 1013}},
		CloseOnHandover:     1001,
	}
}

// UnmarshalJSON reads the field with its defaults.
func (u *urlFrom) UnmarshalJSON(b []byte) error {
	type fields urlFrom
	u.call = defaultCall()
	return resources.Decode(b, (*fields)(u))
}

// UnmarshalJSON reads the request with its defaults.
func (r *request) UnmarshalJSON(b []byte) error {
	r.call = defaultCall()
	return resources.Decode(b, &r.call)
}

// UnmarshalJSON reads the field with its defaults.
func (s *step) UnmarshalJSON(b []byte) error {
	type fields step
	s.Timeout = cluster.Duration(10 * time.Second)
	return resources.Decode(b, (*fields)(s))
}

// UnmarshalJSON reads the field with its defaults.
func (r *resumeSpec) UnmarshalJSON(b []byte) error {
	type fields resumeSpec
	r.MaxAge, r.PersistEvery = cluster.Duration(time.Minute), cluster.Duration(time.Second)
	return resources.Decode(b, (*fields)(r))
}
