package webhook

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// Headers of a request beside those of Standard Webhooks.
const (
	headerAttempt = "Drm-Attempt" // which attempt of this event it is, from 1
	headerTrace   = "Traceparent" // W3C Trace Context
)

// headerFence is resources.FenceHeader in the form that http.Header needn't convert.
const headerFence = "Drm-Fence"

// headerWord is the header by which a receiver may say what is to become of its webhook.
const headerWord = "Webhook-Delivery"

// verdict is what can be known of an attempt.
type verdict int

const (
	notSent   verdict = iota // the receiver certainly has no complete request
	delivered                // the answer accepted it
	refused                  // answered otherwise
	inDoubt                  // it may have arrived, and may have been acted upon
	unfit                    // no request can be made of this event until the spec changes; nothing was sent
)

// word is what a receiver says about its webhook, besides taking an event or not.
type word int

const (
	wordNone    word = iota
	wordDisable      // send no more until the spec is put again
	wordAbort        // send this event no more
)

// outcome is what came of one attempt.
type outcome struct {
	verdict    verdict
	status     int           // 0 when there was no answer
	retryAfter time.Duration // what the receiver asked for, 0 for nothing; never above retry.retry_after_max
	word       word
	err        error  // why it was not delivered; without secrets and query
	body       string // the beginning of the answer, at most log_response_bytes
	took       time.Duration
	hungUp     bool // the receiver ended the connection without an answer
}

// sender makes the attempts of one webhook. It may be used concurrently.
type sender struct {
	spec   *spec
	poster *post.Poster
	agent  string // what it calls itself: drm/VERSION
	origin string // for whom it asks for leave: a host name
	late   error  // why an attempt ends that takes too long
}

func newSender(s *spec, clients *post.Clients, agent, origin string) *sender {
	poster := clients.Open(&s.Target, s.Network, time.Duration(s.ConnectTimeout))
	late := fmt.Errorf("no answer within %s (timeout)", time.Duration(s.Timeout))
	return &sender{spec: s, poster: poster, agent: agent, origin: origin, late: late}
}

// attempt makes the n-th request for an event, counted from 1, and classifies the result; n is 0 for a test event. It
// returns within the spec's timeout, and soon after ctx ends. No byte of the event is sent once ctx.Err is not nil.
func (s *sender) attempt(ctx context.Context, e events.Event, n int, epoch int64) outcome {
	begin := time.Now()
	o := s.send(ctx, e, n, epoch)
	o.took = time.Since(begin)
	o.err = brief(o.err)
	return o
}

// reasonMost is how many bytes of an error are kept: it lies on record for as long as its event, and a receiver may
// have a say in it.
const reasonMost = 1 << 10

// brief returns an error that is no longer than that.
func brief(err error) error {
	if err == nil || len(err.Error()) <= reasonMost {
		return err
	}
	return errors.New(strings.ToValidUTF8(err.Error()[:reasonMost], "") + "…")
}

func (s *sender) send(ctx context.Context, e events.Event, n int, epoch int64) outcome {
	m, err := s.spec.compose(e)
	if err != nil {
		return outcome{verdict: unfit, err: err}
	}
	s.about(m.Header, e.Extensions["traceparent"], epoch)
	m.Header.Set(headerAttempt, strconv.Itoa(max(n, 1)))
	m.Placed = n > 0
	if n == 0 {
		m.Header.Set(headerTest, "true")
	}
	ctx, cancel := s.limit(ctx)
	defer cancel()
	answer, err := s.poster.Post(ctx, m)
	var failed *post.Error
	switch {
	case errors.As(err, &failed) && failed.Sent:
		return outcome{verdict: inDoubt, err: err, hungUp: ctx.Err() == nil}
	case err != nil:
		return outcome{verdict: notSent, err: err}
	}
	return s.judge(answer)
}

// limit bounds one request.
func (s *sender) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	return resources.WithTimeout(ctx, time.Duration(s.spec.Timeout), s.late)
}

// about sets the headers that say who asks, and as part of what.
func (s *sender) about(h http.Header, trace string, epoch int64) {
	h.Set("User-Agent", s.agent)
	h.Set(headerFence, strconv.FormatInt(epoch, 10))
	h.Set(headerTrace, span(trace))
	s.introduce(h)
}

// judge says what an answer means.
func (s *sender) judge(a *post.Answer) outcome {
	o := outcome{status: a.Status, verdict: delivered, body: text(a.Body, s.spec.LogResponseBytes)}
	switch strings.ToLower(strings.TrimSpace(a.Header.Get(headerWord))) {
	case "disable":
		o.word = wordDisable
	case "abort-message":
		o.word = wordAbort
	}
	if a.Accepted {
		return o
	}
	if o.verdict = refused; timedOut(a.Status) || a.Unclear != nil {
		o.verdict = inDoubt
	}
	o.retryAfter = resources.RetryAfter(a.Header, time.Now(), time.Duration(s.spec.Retry.RetryAfterMax))
	o.err = fmt.Errorf("call %s: it answered %d %s", resources.RedactURL(s.spec.URL), a.Status, http.StatusText(a.Status))
	switch location := a.Header.Get("Location"); {
	case a.Unclear != nil:
		o.err = fmt.Errorf("%w: %w", o.err, a.Unclear)
	case a.Status/100 == 2:
		o.err = fmt.Errorf("%w, but success is false", o.err)
	case a.Status/100 == 3 && location != "":
		o.err = fmt.Errorf("%w, to %s; put the final address into url, or set success if the receiver has done its work",
			o.err, resources.RedactURL(location))
	}
	if a.Status == http.StatusGone && s.spec.Disable.On410 && s.spec.urlTemplate == nil {
		o.word = wordDisable
	}
	return o
}

// timedOut tells whether a gateway says that the receiver was given the event and did not answer in time: 504, or 524
// of a well-known one.
func timedOut(status int) bool { return status == http.StatusGatewayTimeout || status == 524 }

// text returns the beginning of an answer as text.
func text(b []byte, most int) string {
	return strings.ToValidUTF8(string(b[:min(len(b), most)]), "\uFFFD")
}

// span returns a traceparent of W3C Trace Context for one request: the next span of the trace that an event is part of,
// or the first of a new one.
func span(parent string) string {
	var id [24]byte
	rand.Read(id[:])
	trace, flags := hex.EncodeToString(id[:16]), "01"
	if strings.Count(parent, "-") == 3 {
		if parts := strings.Split(parent, "-"); parts[0] == "00" && isHex(parts[1], 16) && isHex(parts[3], 1) {
			trace, flags = parts[1], parts[3]
		}
	}
	return "00-" + trace + "-" + hex.EncodeToString(id[16:]) + "-" + flags
}

// isHex tells whether a text is so many bytes in lower-case hexadecimal, not all of them zero (but for a single one).
func isHex(s string, bytes int) bool {
	b, err := hex.DecodeString(s)
	return err == nil && len(b) == bytes && s == strings.ToLower(s) && (bytes == 1 || strings.Trim(s, "0") != "")
}
