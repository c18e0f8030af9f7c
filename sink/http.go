package sink

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// httpSpec is {"type": "http", …}.
type httpSpec struct {
	remote
	post.Target

	Network resources.Network `json:"network"`
}

func defaultHTTP() *httpSpec {
	return &httpSpec{remote: defaultRemote(resources.SinkHTTP, 1), Target: post.DefaultTarget()}
}

func (h *httpSpec) check() error {
	return errors.Join(
		resources.WrongIf(h.Format == formatRaw && h.Batch.Max > 1, "batch.max",
			`is above 1, but the format is "raw": only CloudEvents can be told apart in one request`),
		resources.WrongIf(h.Method == http.MethodGet, "method", "is GET, which has no body for the messages"),
		h.Target.Check(&h.Network),
		h.Network.Check(),
	)
}

func (h *httpSpec) open(set *Set) target {
	return &poster{poster: set.clients.Open(&h.Target, h.Network, 0), spec: h}
}

// UseTokens makes an http sink share the tokens of its resource's run. Call it before Send.
func (s Sink) UseTokens(cache *tokens.Cache) {
	if p, ok := s.target.(*poster); ok {
		p.poster.UseTokens(cache)
	}
}

// poster sends messages by HTTP, as CloudEvents in structured mode, one or a batch a request.
type poster struct {
	poster *post.Poster
	spec   *httpSpec

	// The receiver has asked, by Retry-After, for no requests until then. That holds for later messages too.
	quiet time.Time
	asked answerError
}

func (p *poster) close() {}

// send makes one request. A message is refused for good by the answers 400, 413, 415 and 422, which are about what it
// says; every other failure, redirects and 401 to 404 among them, can be mended at the receiver. A batch is taken or
// refused as a whole.
func (p *poster) send(ctx context.Context, batch []Message) error {
	if left := time.Until(p.quiet); left > 0 {
		failed := p.asked
		failed.retryAfter = left
		return &failed
	}
	buffer := bodies.Get().(*[]byte)
	defer bodies.Put(buffer)
	content, body, err := p.body(buffer, batch)
	if err != nil {
		return &refusal{err: err}
	}
	ctx, cancel := resources.WithTimeout(ctx, time.Duration(p.spec.Timeout), p.spec.late())
	defer cancel()
	header := http.Header{}
	if !p.spec.Headers.Has("Content-Type") {
		header.Set("Content-Type", content)
	}
	header.Set(resources.FenceHeader, strconv.FormatInt(batch[0].Epoch, 10))
	named := batch[0]
	if len(batch) > 1 { // sent again, the batch may be another one
		named.ID += "-" + batch[len(batch)-1].ID
	}
	answer, err := p.poster.Post(ctx, post.Message{ID: idOf(named), Header: header, Body: body})
	switch {
	case err != nil || answer.Accepted:
		return err
	case answer.Unclear != nil:
		return fmt.Errorf("call %s: it answered %d: %w", resources.RedactURL(p.spec.URL), answer.Status, answer.Unclear)
	}
	failed := &answerError{
		target:     resources.RedactURL(p.spec.URL),
		status:     answer.Status,
		retryAfter: resources.RetryAfter(answer.Header, time.Now(), time.Hour),
	}
	switch answer.Status {
	case http.StatusUnsupportedMediaType: // all have the same
		return &refusal{messages: batch, err: failed}
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		return &refusal{err: failed}
	}
	p.quiet, p.asked = time.Now().Add(failed.retryAfter), *failed
	return failed
}

// bodies are buffers for what is sent: with a busy feed, new ones are most of what the garbage collector has to do.
var bodies = sync.Pool{New: func() any { return new([]byte) }}

// body writes a batch into a buffer, which grows as needed.
func (p *poster) body(buffer *[]byte, batch []Message) (content string, body []byte, err error) {
	if p.spec.Format == formatRaw {
		return resources.ContentOf(batch[0].ContentType, batch[0].Data), batch[0].Data, nil
	}
	if body, err = appendEvents(append((*buffer)[:0], '['), batch, ','); err != nil {
		return "", nil, err
	}
	*buffer = body
	if p.spec.Batch.Max == 1 {
		return contentOne, body[1 : len(body)-1], nil
	}
	body[len(body)-1] = ']'
	return contentBatch, body, nil
}

// answerError is an answer that did not accept the messages.
type answerError struct {
	target     string
	status     int
	retryAfter time.Duration
}

// Error names the target and the status.
func (e *answerError) Error() string {
	text := fmt.Sprintf("call %s: it answered %d %s", e.target, e.status, http.StatusText(e.status))
	if e.status/100 == 2 {
		text += ", but success is false"
	}
	return text
}

// retryAfter is how long the target asked to be left alone.
func retryAfter(err error) time.Duration {
	if answer := (*answerError)(nil); errors.As(err, &answer) {
		return answer.retryAfter
	}
	return 0
}
