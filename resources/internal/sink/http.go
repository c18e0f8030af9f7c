package sink

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// httpSpec is the spec of a sink of type "http".
type httpSpec struct {
	remoteSpec
	placeholder.Request[placeholder.Common]
	httpclient.Target

	Network egress.Network `json:"network"`
}

// defaultDataBatch is the default of batch.max for the formats jsonl and json_array.
const defaultDataBatch = 1000

// namePlaceholder matches the placeholders that other sinks have in their names.
var namePlaceholder = regexp.MustCompile(`[^$](\{(kind|id|data\.[^{}]*)\})`)

func defaultHTTP() *httpSpec {
	return &httpSpec{remoteSpec: defaultRemote(metrics.SinkHTTP, 1), Target: httpclient.DefaultTarget()}
}

func (h *httpSpec) check() error {
	err := h.Target.Check(&h.Request, &h.Network)
	var unfilled error
	if found := namePlaceholder.FindStringSubmatch(h.URL.Outline); found != nil {
		unfilled = specs.Tolerated("url", "has "+found[1]+", which is not replaced in a URL; write the value itself, or %7B for a brace")
	}
	return errors.Join(
		unfilled,
		specs.InvalidIf(h.Format == formatRaw && h.Batch.Max > 1, "batch.max",
			`is above 1, but the format "raw" has one message per request; set format to "jsonl" or "json_array"`),
		specs.InvalidIf(h.Method == http.MethodGet, "method", "is GET, which has no body for the messages"),
		err,
		h.Network.Check(),
	)
}

func (h *httpSpec) open(to Sink) target {
	return &httpTarget{client: to.set.HTTP.Open(&h.Target, h.Network, 0, to.tokens), spec: h, hidden: to.tokens.Secrets}
}

// httpTarget sends messages over HTTP, one message or one batch per request.
type httpTarget struct {
	client *httpclient.Client
	spec   *httpSpec
	hidden *secrets.Set // of the run

	// retryAt is the time before which the receiver wants no requests, according to Retry-After. It also applies to
	// later messages.
	retryAt    time.Time
	lastErr    responseError
	noResponse bool // the last request got no response; see lacksResponse
}

func (t *httpTarget) close() {}

// findSilentServer implements remoteTarget.
func (t *httpTarget) findSilentServer(err error) string {
	if !errors.As(err, new(*httpclient.Error)) || tokens.IsRejection(err) {
		return ""
	}
	return httpx.HostOf(t.spec.URL.Outline)
}

// send makes one request. A batch is accepted or rejected as a whole.
func (t *httpTarget) send(ctx context.Context, batch []Message) error {
	if left := time.Until(t.retryAt); left > 0 {
		failed := t.lastErr
		failed.retryAfter = left
		return &failed
	}
	buffer, pool := takeBodyBuffer(batch)
	defer pool.Put(buffer)
	content, body, err := t.spec.encodeBody(buffer, batch)
	if err != nil {
		return &refusalError{err: err}
	}
	timeout := limit.WithTimeout(ctx, time.Duration(t.spec.Timeout), t.spec.timeoutError())
	defer timeout.Cancel()
	header := http.Header{}
	if !t.spec.Headers.Has("Content-Type") {
		header.Set("Content-Type", content)
	}
	header.Set(cluster.FenceHeader, strconv.FormatInt(batch[0].Epoch, 10))
	if len(batch) == 1 && isGap(batch[0]) {
		header.Set(gapHeader, "true")
	}
	named := batch[0]
	if len(batch) > 1 { // a retry may batch the messages differently, so the ID names both ends
		named.ID += "-" + batch[len(batch)-1].ID
	}
	resp, err := t.client.Post(timeout, t.newMessage(idOf(named), header, body))
	noResponseBefore := t.noResponse
	t.noResponse = lacksResponse(err)
	switch {
	// Only a second missing response in a row splits the batch. After the first, the same batch is sent again with the
	// same webhook-id, by which the receiver can recognize a duplicate.
	case t.noResponse && noResponseBefore:
		return batchError{err}
	case err != nil || resp.Accepted:
		return err
	}
	return t.classifyResponse(batch, resp)
}

// newMessage returns the message for one request, which fills in the spec's placeholders when it is sent.
func (t *httpTarget) newMessage(id string, header http.Header, body []byte) httpclient.Message {
	m := httpclient.Message{ID: id, Header: header, Body: body}
	if !t.spec.IsFixed() {
		m.Fill = func(h http.Header, token string) (string, error) {
			f := placeholder.Filler[placeholder.Common]{Values: placeholder.Common{Time: time.Now(), Token: token}, Secrets: t.spec.Secrets, Hidden: t.hidden}
			return f.FillRequest(&t.spec.Request, h, t.spec.Method, body)
		}
	}
	return m
}

// lacksResponse reports whether the receiver closed the connection, as some do if a body is too large, or whether a
// request that was sent got no response for another reason, such as a timeout.
func lacksResponse(err error) bool {
	failed, ok := errors.AsType[*httpclient.Error](err)
	return ok && (failed.Sent || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, io.EOF))
}

// classifyResponse returns the error for a response that has not accepted batch. The statuses 400, 413, 415 and 422
// concern the content, so they reject the messages. Every other failure, including redirects and 401 to 404, can be
// fixed at the receiver and is retried.
func (t *httpTarget) classifyResponse(batch []Message, resp *httpclient.BufferedResponse) error {
	failed := &responseError{
		target:     httpx.RedactURL(t.spec.URL.Outline),
		status:     resp.Status,
		unclear:    resp.Unclear,
		toLogin:    resp.ToLogin,
		said:       httpx.FormatServerMessage(resp.Body),
		retryAfter: httpx.RetryAfter(resp.Header, time.Now(), time.Hour),
	}
	switch resp.Status {
	case http.StatusUnsupportedMediaType: // all messages have the same content type, so bisecting is pointless
		return &refusalError{messages: batch, err: failed}
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		return &refusalError{err: failed}
	}
	t.retryAt, t.lastErr = time.Now().Add(failed.retryAfter), *failed
	if failed.isUnavailable() {
		return failed
	}
	return batchError{failed}
}

// bodyPools hold buffers for encoded messages, which would otherwise be most of a busy feed's garbage. There is one for
// each power of two of a batch's size. In a single pool, hundreds of gaps would each keep the buffer of a large message.
var bodyPools [bits.UintSize]sync.Pool

// takeBodyBuffer returns a buffer for batch, and the pool to return it to.
func takeBodyBuffer(batch []Message) (*[]byte, *sync.Pool) {
	size := 0
	for i := range batch {
		size += len(batch[i].Data)
	}
	pool := &bodyPools[bits.Len(uint(size))]
	if buffer, isFound := pool.Get().(*[]byte); isFound {
		return buffer, pool
	}
	return new([]byte), pool
}

// encodeBody returns the content type and request body for batch. It encodes into buffer, which grows as needed.
func (h *httpSpec) encodeBody(buffer *[]byte, batch []Message) (content string, body []byte, err error) {
	switch h.Format {
	case formatRaw:
		return h.encode(batch[0])
	case formatJSONLines:
		*buffer = appendValues((*buffer)[:0], batch, '\n')
		return contentTypeLines, *buffer, nil
	case formatJSONArray:
		body = appendValues(append((*buffer)[:0], '['), batch, ',')
		body[len(body)-1], *buffer = ']', body
		return cloudevent.ContentJSON, body, nil
	}
	if body, err = appendEvents(append((*buffer)[:0], '['), batch, ','); err != nil {
		return "", nil, err
	}
	*buffer = body
	if h.Batch.Max == 1 {
		return contentTypeEvent, body[1 : len(body)-1], nil
	}
	body[len(body)-1] = ']'
	return contentTypeBatch, body, nil
}

// responseError describes an HTTP response that did not accept the messages.
type responseError struct {
	target     string
	status     int
	unclear    error  // why success could not decide, or nil
	toLogin    bool   // see httpclient.BufferedResponse
	said       string // see httpx.FormatServerMessage
	retryAfter time.Duration
}

// Error returns a message with the target, the status and the receiver's explanation.
func (e *responseError) Error() string {
	if e.unclear != nil {
		return fmt.Sprintf("call %s: the receiver responded %d: %v", e.target, e.status, e.unclear)
	}
	text := fmt.Sprintf("call %s: the receiver responded %d %s", e.target, e.status, http.StatusText(e.status))
	switch {
	case e.status/100 == 2:
		return text + ", but success is false" + e.said
	case e.toLogin:
		return text + ", to its login page; if that lasts, check sink.auth"
	case slices.Contains(mayHaveMessage, e.status):
		return text + e.said + "; if that means that the receiver has the message, accept the status with sink.success"
	}
	return text + e.said
}

// mayHaveMessage lists the statuses that receivers give to a message that they have stored, now or earlier.
var mayHaveMessage = []int{http.StatusFound, http.StatusSeeOther, http.StatusNotModified, http.StatusConflict, http.StatusPreconditionFailed}

// isUnavailable reports whether the response says that the receiver is away, is busy or wants a login, whatever the
// messages are.
func (e *responseError) isUnavailable() bool {
	return e.toLogin || e.retryAfter > 0 || httpx.IsRateLimit(e.status) || e.status == http.StatusBadGateway || e.status == http.StatusServiceUnavailable
}

// retryAfter returns the delay that the receiver requested with Retry-After, or 0.
func retryAfter(err error) time.Duration {
	if respErr := (*responseError)(nil); errors.As(err, &respErr) {
		return respErr.retryAfter
	}
	return 0
}
