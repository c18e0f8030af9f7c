package websocket

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// Values of ping.type.
const (
	pingControl = "control" // a ping frame, which every WebSocket server answers
	pingMessage = "message" // a text message, for services that ignore ping frames
	pingNone    = "none"    // no pings; idle_timeout must detect a dead connection
)

// Values of control.do, in addition to relink.Action.
const (
	doReconnect   = "reconnect"
	doResubscribe = "resubscribe"
	doNewSession  = "new_session" // reconnect without resuming
	doNewToken    = "new_token"   // reconnect with new tokens, and resume
	doFatal       = "fatal"       // stop until the spec changes
)

// spec is the spec of a websocket resource. Omitted fields have the values from defaults. Rarely used fields are
// pointers, because tens of thousands of specs may be in memory.
type spec struct {
	cluster.Shared

	URL          string                       `json:"url" holes:"filled"`
	URLFrom      *urlFrom                     `json:"url_from"`
	Headers      placeholder.Headers[sendEnv] `json:"headers"`
	Subprotocols []subprotocol                `json:"subprotocols"`
	Auth         httpclient.Auth              `json:"auth"`
	TLS          egress.TLS                   `json:"tls"`
	Network      egress.Network               `json:"network"`
	Secrets      placeholder.Secrets          `json:"secrets"` // for ${secret:name} in templates

	Handshake []handshakeStep    `json:"handshake"`
	Requests  []subscribeRequest `json:"subscribe_http"` // made after the handshake, for services that take subscriptions by HTTP
	Subscribe []template         `json:"subscribe"`      // sent in order after subscribe_http
	Keepalive *keepaliveSpec     `json:"keepalive_http"`
	Resume    *resumeSpec        `json:"resume"`
	Reply     replyRules         `json:"reply"`
	Control   []controlSpec      `json:"control"`
	SendRate  specs.Rate         `json:"send_rate"` // for all outgoing messages together
	EmitGaps  bool               `json:"emit_gaps"`

	pipeline.Rules[exprEnv]
	Sink   sink.Spec `json:"sink"`
	Binary string    `json:"binary" oneof:"base64"` // encoding of binary messages in an event

	HandshakeTimeout cluster.Duration `json:"handshake_timeout" min:"100ms" max:"5m"` // from the DNS lookup to the response
	WriteTimeout     cluster.Duration `json:"write_timeout" min:"100ms" max:"5m"`
	// maximum time without a message; 0 means no limit
	IdleTimeout cluster.Duration `json:"idle_timeout" min:"0s" max:"168h"`
	MaxLifetime cluster.Duration `json:"max_lifetime" min:"0s" max:"8760h"`

	MaxMessageSize      specs.Size `json:"max_message_size" min:"1B" max:"1GiB"` // without compression
	MaxDecompressedSize specs.Size `json:"max_decompressed_size" min:"1B" max:"1GiB"`
	Compression         bool       `json:"compression"`
	// for payloads that the service compresses itself
	Decompress   string `json:"decompress" oneof:"auto none gzip deflate"`
	ValidateUTF8 bool   `json:"validate_utf8"`

	Ping         pingSpec            `json:"ping"`
	Reconnect    pacing.Reconnect    `json:"reconnect"`
	ConnectLimit pacing.ConnectLimit `json:"connect_limit"`
	Buffer       sink.BufferSpec     `json:"buffer"`

	CloseCodes      closeCodes `json:"close_codes"`
	CloseOnHandover int        `json:"close_on_handover" min:"1000" max:"4999"`

	Notify notice.Spec `json:"notify"`

	parses  bool         // result of needsParsing
	members []string     // result of listMembers
	relinks relink.Rules // the control rules that also apply to responses and close frames
}

type (
	condition = expr.Expression[exprEnv, bool]
	value     = expr.Expression[exprEnv, any]
)

// httpCall describes an HTTP request that accompanies the WebSocket.
type httpCall struct {
	placeholder.Request[sendEnv]
	httpclient.Endpoint

	Method  string           `json:"method" oneof:"GET POST PUT PATCH"`
	Body    template         `json:"body"`
	Timeout cluster.Duration `json:"timeout" min:"100ms" max:"5m"`

	bodySecrets placeholder.Secrets // like Secrets, but of two with the same name, the spec's applies
	isSnapshot  bool
}

func defaultCall() httpCall {
	return httpCall{Method: "POST", Timeout: cluster.Duration(10 * time.Second)}
}

// urlFrom describes the request that returns the URL for each connection.
type urlFrom struct {
	httpCall
	Extract expr.Expression[responseEnv, any] `json:"extract"`
}

// subscribeRequest is an entry of subscribe_http.
type subscribeRequest struct {
	httpCall
	Deliver bool `json:"deliver"` // the response is a snapshot; see snapshot.go

	hasOwnAuth bool // the entry has the member auth, also if that is of the type "none"
}

// keepaliveSpec is a request that is repeated while the connection is open.
type keepaliveSpec struct {
	httpCall
	Interval cluster.Duration `json:"interval" min:"100ms" max:"24h"`
}

// UnmarshalJSON decodes the field with its defaults.
func (k *keepaliveSpec) UnmarshalJSON(b []byte) error {
	type fields keepaliveSpec
	k.httpCall, k.Interval = defaultCall(), cluster.Duration(30*time.Minute)
	return specs.Decode(b, (*fields)(k))
}

// handshakeStep is one step of the spec's handshake. It either waits for a message or sends one.
type handshakeStep struct {
	Expect  condition        `json:"expect"`
	Timeout cluster.Duration `json:"timeout" min:"100ms" max:"10m"`
	Fatal   condition        `json:"fatal"` // a matching message stops the resource until the spec changes
	Send    template         `json:"send"`
	Deliver bool             `json:"deliver"` // the sink gets the expected message too
}

// resumeSpec describes how to continue a session after a disconnect, on this node or another.
type resumeSpec struct {
	Capture      map[string]value `json:"capture"`
	Send         template         `json:"send"` // instead of subscribe
	URL          template         `json:"url"`
	MaxAge       cluster.Duration `json:"max_age" min:"1s" max:"8760h"`
	PersistEvery cluster.Duration `json:"persist_every" min:"100ms" max:"1h"`
	Unlimited    bool             `json:"unlimited"` // resuming connections are exempt from connect_limit.rate

	InvalidWhen expr.Expression[refusalEnv, bool] `json:"invalid_when"`
}

// controlSpec maps matching messages from the server to an action.
type controlSpec struct {
	When relink.Condition `json:"when"`
	Do   string           `json:"do" oneof:"reconnect resubscribe new_session new_token auth_failed fatal"`
}

type pingSpec struct {
	Type     string           `json:"type" oneof:"control message none"`
	Interval cluster.Duration `json:"interval" min:"100ms" max:"24h"`
	From     value            `json:"interval_from"` // extracts the interval for this connection from a message
	Timeout  cluster.Duration `json:"timeout" min:"100ms" max:"24h"`
	Message  template         `json:"message"` // for type message
	Pong     condition        `json:"pong"`    // matches pong messages, which are not delivered
}

// closeCodes overrides the handling of the server's close codes. See spec.closePolicy for the others.
type closeCodes struct {
	Fatal    []int `json:"fatal"`     // do not reconnect until the spec changes
	NoResume []int `json:"no_resume"` // discard the captured values
	Slow     []int `json:"slow"`      // wait 5 to 30 s
}

// defaults returns a spec with the default values.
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
		Reconnect:           pacing.DefaultReconnect(time.Second, time.Minute),
		ConnectLimit:        pacing.DefaultConnectLimit(),
		Buffer:              sink.BufferSpec{OnFull: sink.FullBlock},
		CloseCodes:          closeCodes{Slow: []int{1008, 1013}},
		CloseOnHandover:     1001,
	}
}

// UnmarshalJSON decodes the field with its defaults.
func (u *urlFrom) UnmarshalJSON(b []byte) error {
	type fields urlFrom
	u.httpCall = defaultCall()
	return specs.Decode(b, (*fields)(u))
}

// UnmarshalJSON decodes the request with its defaults.
func (r *subscribeRequest) UnmarshalJSON(b []byte) error {
	type fields subscribeRequest
	var written struct{ Auth json.RawMessage }
	_ = json.Unmarshal(b, &written) // Decode reports the error
	r.httpCall, r.hasOwnAuth = defaultCall(), written.Auth != nil
	err := specs.Decode(b, (*fields)(r))
	r.isSnapshot = r.Deliver
	return err
}

// UnmarshalJSON decodes the field with its defaults.
func (s *handshakeStep) UnmarshalJSON(b []byte) error {
	type fields handshakeStep
	s.Timeout = cluster.Duration(10 * time.Second)
	return specs.Decode(b, (*fields)(s))
}

// UnmarshalJSON decodes the field with its defaults.
func (r *resumeSpec) UnmarshalJSON(b []byte) error {
	type fields resumeSpec
	r.MaxAge, r.PersistEvery = cluster.Duration(time.Minute), cluster.Duration(time.Second)
	return specs.Decode(b, (*fields)(r))
}

// reservedHeaders are set by drm and may not appear in a spec. checkSubprotocols refuses one more.
var reservedHeaders = []string{
	"Upgrade", "Connection", "Sec-Websocket-Key", "Sec-Websocket-Version", "Sec-Websocket-Extensions", cluster.FenceHeader,
}

// readSpec decodes a spec strictly and validates it.
func readSpec(raw []byte) (*spec, error) {
	s := defaults()
	return &s, specs.Decode(raw, &s, s.Notify.Check, s.check)
}

// check normalizes the spec, and validates its fields and their combinations.
func (s *spec) check() error {
	s.normalize()
	s.parses, s.members = s.needsParsing(), s.listMembers()
	return errors.Join(s.checkAddress(), s.Secrets.Check("secrets"), s.checkTiming(), s.checkMessages(), s.checkResume(), s.checkCodes(),
		s.checkSubprotocols(), s.Sink.Check())
}

// normalize removes optional sections that contain only defaults, as in a spec that lists every field.
func (s *spec) normalize() {
	if u := s.URLFrom; u != nil && u.WrittenURL == "" && u.Extract.Empty() {
		s.URLFrom = nil
	}
	if k := s.Keepalive; k != nil && k.WrittenURL == "" && len(k.Body) == 0 && k.Method == defaultCall().Method {
		s.Keepalive = nil
	}
	if r := s.Resume; r != nil && len(r.Capture)+len(r.Send)+len(r.URL) == 0 && r.InvalidWhen.Empty() {
		s.Resume = nil
	}
	if r := s.Reply; len(r) == 1 && r[0].When.Empty() && len(r[0].Send) == 0 {
		s.Reply = nil
	}
}

// checkAddress validates url or url_from, and the network, headers, auth and tls fields.
func (s *spec) checkAddress() error {
	var address error
	switch {
	case s.URLFrom == nil:
		address = s.checkOwnURL(s.URL)
	case s.URL != "":
		address = specs.Invalid("url", "is set together with url_from; remove one of them")
	default:
		address = s.URLFrom.check(s)
	}
	own := append(slices.Clip(reservedHeaders), s.Auth.Header())
	digest := specs.InvalidIf(s.Auth.Digest(), "auth.type", `is "digest", which works only for HTTP requests, not for a websocket handshake`)
	return errors.Join(s.Network.Check(), address, digest, s.Headers.Check("headers", s.Secrets, s.Auth.NeedsToken(), own...),
		s.checkHeaderReferences(s.Headers), s.Auth.Check(&s.Network), s.TLS.Check())
}

// checkOwnURL validates the spec's url, which may have placeholders.
func (s *spec) checkOwnURL(raw string) error {
	var u placeholder.URL[sendEnv]
	err := u.Compile("url", raw, s.Secrets, s.Auth.NeedsToken(), s.checkURL)
	return errors.Join(err, s.checkReferences("url", u.Template), specs.InvalidIf(u.Template.Uses("data") && !usesResume(u.Template), "url",
		"uses data, but no message has arrived before connecting; capture the value, and write ${resume.name}"))
}

// checkURL validates a WebSocket URL and checks that network.ports allows its port.
func (s *spec) checkURL(field, raw string) error {
	overlooked := httpx.CheckURL(field, raw, "ws", "wss")
	if len(s.Network.Ports) == 0 || overlooked != nil && !cluster.IsTolerated(overlooked) {
		return overlooked
	}
	_, port, err := net.SplitHostPort(httpx.HostOf(raw))
	if err != nil {
		return overlooked
	}
	// the order matters: checkServerURL inspects the first error
	return errors.Join(s.Network.CheckPort(field, port), overlooked)
}

// checkServerURL validates a URL that a server supplied. It rejects a downgrade from TLS in primary to plain text.
func (s *spec) checkServerURL(raw, primary string) error {
	var errs *specs.Error
	if err := s.checkURL("url", raw); errors.As(err, &errs) && !errs.PassedBefore {
		return errors.New("the url from the server " + errs.Problem)
	}
	if isSecure(primary) && !isSecure(raw) {
		return errors.New("the url from the server is not wss, although it was obtained over TLS")
	}
	return nil
}

// isSecure reports whether a validated URL uses TLS.
func isSecure(raw string) bool {
	u, err := url.Parse(raw)
	return err == nil && (u.Scheme == "wss" || u.Scheme == "https")
}

func (u *urlFrom) check(s *spec) error {
	return errors.Join(
		specs.InvalidIf(u.Extract.Empty(), "url_from.extract", `is missing; set an expression that finds the url in the response, such as "data.url"`),
		u.httpCall.check(s, "url_from"),
	)
}

// check compiles the URL of c, passes the spec's secrets on to it, and validates it. field is its path in the spec.
func (c *httpCall) check(s *spec, field string) error {
	c.Secrets, c.bodySecrets = mergeSecrets(s.Secrets, c.Secrets), mergeSecrets(c.Secrets, s.Secrets)
	hasToken := s.findCredentials(c).Auth.NeedsToken()
	err := c.Endpoint.Check(&c.Request, hasToken, &s.Network)
	return specs.Within(field, errors.Join(
		err, s.checkReferences("url", c.URL.Template), s.checkHeaderReferences(c.Headers),
		specs.InvalidIf(c.Method == "GET" && len(c.Body) > 0, "body", `is set, but method "GET" has no body`),
		placeholder.Check("body", c.Body, c.Secrets), s.checkReferences("body", c.Body), placeholder.CheckToken("body", c.Body, hasToken),
	))
}

// usesResume reports whether a part of the request has a captured value.
func (c *httpCall) usesResume() bool {
	return usesResume(c.URL.Template) || usesResume(c.Body) || c.Headers.Uses("resume")
}

// findCredentials returns the request whose headers, auth and tls apply to c. That is c, except that a keepalive_http
// without any of them has those of url_from.
func (s *spec) findCredentials(c *httpCall) *httpCall {
	if s.URLFrom != nil && s.Keepalive != nil && c == &s.Keepalive.httpCall && len(c.Headers) == 0 && !hasAuth(&c.Auth) && c.TLS == (egress.TLS{}) {
		return &s.URLFrom.httpCall
	}
	return c
}

// hasAuth reports whether a has a type other than "none".
func hasAuth(a *httpclient.Auth) bool { return *a != httpclient.Auth{} }

// mergeSecrets returns the secrets of both maps. Those of preferred replace others with the same name. The result
// may be one of the arguments.
func mergeSecrets(others, preferred placeholder.Secrets) placeholder.Secrets {
	switch {
	case len(others) == 0:
		return preferred
	case len(preferred) == 0:
		return others
	}
	merged := maps.Clone(others)
	maps.Copy(merged, preferred)
	return merged
}

// checkTiming validates the combinations of ping settings, timeouts, rates and sizes.
func (s *spec) checkTiming() error {
	limit := s.messageLimit()
	rate, pings := s.SendRate.PerSecond(), time.Duration(s.Ping.Interval*9/10) // the shortest interval after jitter
	return errors.Join(
		specs.InvalidIf(s.Ping.Type == pingMessage && len(s.Ping.Message) == 0, "ping.message", `is missing; a ping of type "message" needs one`),
		specs.InvalidIf(s.Ping.Type != pingMessage && len(s.Ping.Message) > 0, "ping",
			fmt.Sprintf("has a message, which type %q does not use", s.Ping.Type)),
		specs.InvalidIf(s.Ping.Type == pingNone && s.IdleTimeout == 0, "ping.type",
			`is "none" and idle_timeout is 0: a dead connection would never be noticed; set one of them`),
		s.Reconnect.Check(),
		specs.InvalidIf(s.MaxLifetime > 0 && s.MaxLifetime < s.Reconnect.Initial, "max_lifetime",
			"is below reconnect.initial: connections would be renewed faster than failed ones are retried"),
		specs.InvalidIf(s.Ping.Type == pingMessage && rate > 0 && rate*pings.Seconds() <= 1, "ping.interval",
			"leaves no room for other messages within send_rate; raise one of them"),
		specs.InvalidIf(s.Buffer.MaxBytes > 0 && int64(s.Buffer.MaxBytes) < limit, "buffer.max_bytes",
			fmt.Sprintf("has no room for one message of %d bytes; raise it, or lower max_message_size", limit)),
	)
}

// checkMessages validates the fields that send or match messages: ping, reply, handshake, subscriptions, keepalive_http
// and control.
func (s *spec) checkMessages() error {
	errs := []error{s.checkTemplate("ping.message", s.Ping.Message), s.compileReplies()}
	for i, step := range s.Handshake {
		field := fmt.Sprintf("handshake[%d]", i)
		errs = append(errs,
			specs.InvalidIf(step.Expect.Empty() == (len(step.Send) == 0), field, "must have either expect or send"),
			specs.InvalidIf(step.Expect.Empty() && !step.Fatal.Empty(), field+".fatal", "is for steps with expect"),
			specs.InvalidIf(step.Expect.Empty() && step.Deliver, field+".deliver", "is for steps with expect"),
			s.checkTemplate(field+".send", step.Send))
	}
	for i := range s.Requests {
		s.Requests[i].inheritCredentials(s)
		errs = append(errs, s.Requests[i].check(s, fmt.Sprintf("subscribe_http[%d]", i)))
	}
	if s.Keepalive != nil {
		errs = append(errs, s.Keepalive.check(s, "keepalive_http"))
	}
	for i, text := range s.Subscribe {
		errs = append(errs, s.checkTemplate(fmt.Sprintf("subscribe[%d]", i), text))
	}
	return errors.Join(append(errs, s.compileControl())...)
}

// checkResume validates the resume field, if present.
func (s *spec) checkResume() error {
	r := s.Resume
	if r == nil {
		return nil
	}
	errs := []error{
		specs.InvalidIf(len(r.Capture) == 0, "resume.capture",
			`is missing: there would be nothing to resume with; add a value, such as {"seq": "data.seq"}`),
		s.checkTemplate("resume.send", r.Send),
		s.checkTemplate("resume.url", r.URL),
	}
	for _, name := range slices.Sorted(maps.Keys(r.Capture)) {
		errs = append(errs, specs.InvalidIf(r.Capture[name].Empty(), "resume.capture."+name, "is empty"))
	}
	return errors.Join(errs...)
}

// checkCodes validates close_on_handover and close_codes.
func (s *spec) checkCodes() error {
	errs := []error{specs.InvalidIf(s.CloseOnHandover > 1001 && s.CloseOnHandover < 3000, "close_on_handover",
		"must be 1000, 1001 or from 3000 to 4999")}
	for _, code := range slices.Concat(s.CloseCodes.Fatal, s.CloseCodes.NoResume, s.CloseCodes.Slow) {
		if !canReceive(code) {
			errs = append(errs, specs.Invalid("close_codes",
				fmt.Sprintf("has %d, which is not a valid close code; use 1000 to 1003, 1005 (for none), 1007 to 1013 and 3000 to 4999", code)))
		}
	}
	return errors.Join(errs...)
}

// canReceive reports whether the library accepts a close code. It treats all others as protocol violations.
func canReceive(code int) bool {
	switch {
	case code >= 1000 && code <= 1003, code == 1005, code >= 1007 && code <= 1013, code >= 3000 && code <= 4999:
		return true
	}
	return false
}

// messageLimit returns the maximum size in bytes of a delivered message.
func (s *spec) messageLimit() int64 {
	if s.Compression {
		return int64(s.MaxDecompressedSize)
	}
	return int64(s.MaxMessageSize)
}

// originOf returns the scheme, host and port of a validated URL.
func originOf(raw string) string {
	if isSecure(raw) {
		return "wss://" + httpx.HostOf(raw)
	}
	return "ws://" + httpx.HostOf(raw)
}
