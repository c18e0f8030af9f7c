package websocket

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

// ownHeaders are set by drm, so a spec can't.
var ownHeaders = []string{
	"Upgrade", "Connection", "Sec-Websocket-Key", "Sec-Websocket-Version", "Sec-Websocket-Extensions", "Sec-Websocket-Protocol",
	resources.FenceHeader,
}

// readSpec reads a spec strictly.
func readSpec(raw []byte) (*spec, error) {
	s := defaults()
	return &s, resources.Decode(raw, &s, s.Notify.Check, s.check)
}

// check says which fields are wrong in themselves or don't fit together.
func (s *spec) check() error {
	s.trim()
	return errors.Join(s.checkAddress(), s.Secrets.Check(), s.checkTiming(), s.checkTalk(), s.checkResume(), s.checkCodes(), s.Sink.Check())
}

// trim takes out what is there with its defaults alone, as in a spec that lists every field.
func (s *spec) trim() {
	if u := s.URLFrom; u != nil && u.URL == "" && u.Extract.Empty() {
		s.URLFrom = nil
	} else if u != nil && u.Secrets == nil {
		u.Secrets = s.Secrets
	}
	for i := range s.Requests {
		if s.Requests[i].Secrets == nil {
			s.Requests[i].Secrets = s.Secrets
		}
	}
	if k := s.Keepalive; k != nil && k.URL == "" && len(k.Body) == 0 && k.Method == defaultCall().Method {
		s.Keepalive = nil
	} else if k != nil && k.Secrets == nil {
		k.Secrets = s.Secrets
	}
	if r := s.Resume; r != nil && len(r.Capture)+len(r.Send)+len(r.URL) == 0 && r.InvalidWhen.Empty() {
		s.Resume = nil
	}
	if r := s.Reply; len(r) == 1 && r[0].When.Empty() && len(r[0].Send) == 0 {
		s.Reply = nil
	}
}

// checkAddress says what is wrong with where to connect to, and as whom.
func (s *spec) checkAddress() error {
	var address error
	switch {
	case s.URLFrom == nil:
		address = s.checkOwnURL(s.URL)
	case s.URL != "":
		address = resources.Wrong("url", "is given with url_from, which gives another; leave one of them out")
	default:
		address = s.URLFrom.check(s)
	}
	own := ownHeaders
	if name := s.Auth.Header(); name != "" {
		own = append(slices.Clip(own), name)
	}
	digest := resources.WrongIf(s.Auth.Digest(), "auth.type", `is "digest", which the handshake of a websocket can't have; it is for HTTP`)
	return errors.Join(s.Network.Check(), address, digest, s.Headers.Check(own...), s.Auth.Check(&s.Network), s.TLS.Check())
}

// checkOwnURL says what is wrong with the url, which may have holes for secrets and captured values.
func (s *spec) checkOwnURL(raw string) error {
	raw, t, err := s.compileURL(raw, s.Secrets)
	if err != nil {
		return err
	}
	if t != nil && !resumes(t) {
		return resources.Wrong("url", "has a ${…} that nothing fills in: it takes ${secret:name} and ${resume.name}")
	}
	plain, err := s.Secrets.CheckURL("url", raw)
	if err != nil {
		return err
	}
	return s.checkURL("url", plain)
}

// checkURL says what is wrong with the url of a websocket.
func (s *spec) checkURL(field, raw string) error {
	overlooked := resources.CheckURL(field, raw, "ws", "wss")
	if len(s.Network.Ports) == 0 || overlooked != nil && !cluster.IsOverlooked(overlooked) {
		return overlooked
	}
	_, port, err := net.SplitHostPort(resources.HostOf(raw))
	if err != nil {
		return overlooked
	}
	return errors.Join(s.Network.CheckPort(field, port), overlooked) // in this order: judge looks at the first
}

// judge says why a url that a server has given is none to connect to. One over which everybody could listen doesn't
// replace one over which nobody can.
func (s *spec) judge(raw, usual string) error {
	var wrong *resources.SpecError
	if err := s.checkURL("url", raw); errors.As(err, &wrong) && !wrong.PassedBefore {
		return errors.New("the url that the server gave " + wrong.Problem)
	}
	if isSecure(usual) && !isSecure(raw) {
		return errors.New("the url that the server gave is not wss, though it was asked over TLS")
	}
	return nil
}

// isSecure tells whether a url that was checked is that of a connection by TLS.
func isSecure(raw string) bool {
	u, err := url.Parse(raw)
	return err == nil && (u.Scheme == "wss" || u.Scheme == "https")
}

func (u *urlFrom) check(s *spec) error {
	return errors.Join(
		resources.WrongIf(u.Extract.Empty(), "url_from.extract", `is missing; say where in the answer the url is, such as "data.url"`),
		u.call.check(s, "url_from"),
	)
}

func (c *call) check(s *spec, field string) error {
	var err error
	c.URL, c.urlTemplate, err = s.compileURL(c.URL, c.Secrets)
	return errors.Join(
		resources.Within(field, err),
		resources.WrongIf(c.Method == "GET" && len(c.Body) > 0, field+".body", `is given with method "GET", which has none`),
		s.checkTemplate(field+".body", c.Body),
		resources.Within(field, c.Endpoint.Check(&s.Network)),
	)
}

// checkTiming says which times and sizes don't fit together.
func (s *spec) checkTiming() error {
	limit := s.limit()
	rate, pings := s.SendRate.PerSecond(), time.Duration(s.Ping.Interval*9/10) // the shortest time between two
	return errors.Join(
		resources.WrongIf(s.Ping.Type == pingMessage && len(s.Ping.Message) == 0, "ping.message", `is missing; a ping of type "message" needs one`),
		resources.WrongIf(s.Ping.Type != pingMessage && len(s.Ping.Message) > 0, "ping",
			fmt.Sprintf("has a message, which type %q does not use", s.Ping.Type)),
		resources.WrongIf(s.Ping.Type == pingNone && s.IdleTimeout == 0, "ping.type",
			`is "none" and idle_timeout is 0: a dead connection would never be noticed; set one of them`),
		s.Reconnect.Check(),
		resources.WrongIf(s.MaxLifetime > 0 && s.MaxLifetime < s.Reconnect.Initial, "max_lifetime",
			"is below reconnect.initial: connections would be renewed faster than those that fail are made again"),
		resources.WrongIf(s.Ping.Type == pingMessage && rate > 0 && rate*pings.Seconds() <= 1, "ping.interval",
			"leaves no room for other messages within send_rate; raise one of them"),
		resources.WrongIf(int64(s.Buffer.MaxBytes) < limit, "buffer.max_bytes",
			fmt.Sprintf("has no room for one message of %d bytes; raise it, or lower max_message_size", limit)),
	)
}

// checkTalk says what is wrong with what is said, to whom it is listened, and when.
func (s *spec) checkTalk() error {
	wrong := []error{s.checkTemplate("ping.message", s.Ping.Message), s.compileReplies()}
	for i, step := range s.Handshake {
		field := fmt.Sprintf("handshake[%d]", i)
		wrong = append(wrong,
			resources.WrongIf(step.Expect.Empty() == (len(step.Send) == 0), field, "must have either expect or send"),
			resources.WrongIf(step.Expect.Empty() && !step.Fatal.Empty(), field+".fatal", "is for steps with expect"),
			resources.WrongIf(step.Expect.Empty() && step.Deliver, field+".deliver", "is for steps with expect"),
			s.checkTemplate(field+".send", step.Send))
	}
	for i := range s.Requests {
		wrong = append(wrong, s.Requests[i].check(s, fmt.Sprintf("subscribe_http[%d]", i)))
	}
	if s.Keepalive != nil {
		wrong = append(wrong, s.Keepalive.check(s, "keepalive_http"))
	}
	for i, text := range s.Subscribe {
		wrong = append(wrong, s.checkTemplate(fmt.Sprintf("subscribe[%d]", i), text))
	}
	for i, c := range s.Control {
		wrong = append(wrong, resources.WrongIf(c.When.Empty() || c.Do == "", fmt.Sprintf("control[%d]", i), "needs both when and do"))
	}
	return errors.Join(wrong...)
}

func (s *spec) checkResume() error {
	r := s.Resume
	if r == nil {
		return nil
	}
	wrong := []error{
		resources.WrongIf(len(r.Capture) == 0, "resume.capture",
			`is missing: there would be nothing to resume with; give it one, such as {"seq": "data.seq"}`),
		s.checkTemplate("resume.send", r.Send),
		s.checkTemplate("resume.url", r.URL),
	}
	for _, name := range slices.Sorted(maps.Keys(r.Capture)) {
		wrong = append(wrong, resources.WrongIf(r.Capture[name].Empty(), "resume.capture."+name, "is empty"))
	}
	return errors.Join(wrong...)
}

func (s *spec) checkCodes() error {
	wrong := []error{resources.WrongIf(s.CloseOnHandover > 1001 && s.CloseOnHandover < 3000, "close_on_handover",
		"must be 1000, 1001 or from 3000 to 4999")}
	for _, code := range slices.Concat(s.CloseCodes.Fatal, s.CloseCodes.NoResume, s.CloseCodes.Slow) {
		if !canReceive(code) {
			wrong = append(wrong, resources.Wrong("close_codes",
				fmt.Sprintf("has %d, with which no server closes; they are 1000 to 1003, 1005 (for none), 1007 to 1013 and 3000 to 4999", code)))
		}
	}
	for _, name := range s.Subprotocols {
		if (resources.Headers{name: resources.Secret{}}).Check() != nil {
			wrong = append(wrong, resources.Wrong("subprotocols", fmt.Sprintf("has %q; use letters, digits, dots and dashes", name)))
		}
	}
	return errors.Join(wrong...)
}

// canReceive tells whether the library passes a close code on: it takes others for a violation of the protocol.
func canReceive(code int) bool {
	switch {
	case code >= 1000 && code <= 1003, code == 1005, code >= 1007 && code <= 1013, code >= 3000 && code <= 4999:
		return true
	}
	return false
}

// limit is the most bytes of one message that are handed on.
func (s *spec) limit() int64 {
	if s.Compression {
		return int64(s.MaxDecompressedSize)
	}
	return int64(s.MaxMessageSize)
}

// home is the url by which a resource is known: its own, or the one that it asks for its own.
func (h *heldSocket) home() string {
	if h.spec.URLFrom != nil {
		return h.spec.URLFrom.URL
	}
	return h.url
}

// siteOf returns scheme, host and port of a url that was checked.
func siteOf(raw string) string {
	if isSecure(raw) {
		return "wss://" + resources.HostOf(raw)
	}
	return "ws://" + resources.HostOf(raw)
}
