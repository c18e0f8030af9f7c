package sample

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/textproto"
	"slices"
	"strconv"
	"strings"

	"github.com/drm-cluster/drm/internal/base/text"
)

// TakeMessages removes the samples that are not HTTP responses, and returns their messages: one for each line, or for
// each JSON value that spans several lines.
func (r *Run) TakeMessages() (messages [][]byte, err error) {
	var responses [][]byte
	for _, content := range r.Samples {
		if HasHeaders(content) {
			responses = append(responses, content)
			continue
		}
		for record := range text.Records(bytes.NewReader(content), 2*len(content)) { // UTF-16 may grow
			if record.Err != nil {
				return nil, fmt.Errorf("read sample: %w", record.Err)
			}
			messages = append(messages, record.Text)
		}
	}
	r.Samples = responses
	if messages == nil {
		return nil, errors.New("read sample: it has no messages; write one on each line")
	}
	return messages, nil
}

// AddRequest records a request, or a message with headers. credentials names a header whose value is not shown.
func (r *Run) AddRequest(stepType, target string, header http.Header, credentials string, body []byte) {
	s := Step{Type: stepType, Text: target, Data: string(body)}
	for _, name := range slices.Sorted(maps.Keys(header)) {
		value := strings.Join(header[name], ", ")
		if strings.EqualFold(name, credentials) && !strings.HasSuffix(value, StandIn) {
			value = StandIn
		}
		s.Headers = append(s.Headers, name+": "+value)
	}
	r.Add(s)
}

// Respond returns the next response of the samples, or else r.Fallback or ErrEnd.
func (r *Run) Respond() (*http.Response, error) {
	if len(r.Samples) == 0 {
		if r.Fallback == nil {
			return nil, ErrEnd
		}
		return newResponse(http.StatusOK, http.Header{}, r.Fallback), nil
	}
	resp, rest, err := parseResponse(r.Samples[0])
	if err != nil {
		return nil, fmt.Errorf("read sample: %w", err)
	}
	r.Samples[0] = rest
	if rest == nil {
		r.Samples = r.Samples[1:]
		r.RequestType = cmp.Or(r.NextType, r.RequestType)
	}
	r.Add(Step{Type: "response", Text: fmt.Sprintf("%d %s, %d bytes", resp.StatusCode, http.StatusText(resp.StatusCode), resp.ContentLength)})
	return resp, nil
}

// parseResponse parses a body, or the output of curl -i. Before the last response, that may have the headers of a
// proxy's and of interim responses, which are skipped, and of redirects. For a redirect, rest is what follows it.
// http.ReadResponse would refuse "HTTP/2", and rely on lengths and encodings that curl has undone.
func parseResponse(content []byte) (resp *http.Response, rest []byte, err error) {
	if parseStatus(content) == 0 && HasHeaders(content) { // PowerShell saves as UTF-16
		content = text.OrBytes(content)
	}
	status, header := http.StatusOK, textproto.MIMEHeader{}
	for parseStatus(content) != 0 {
		status = parseStatus(content)
		_, lines, _ := bytes.Cut(content, []byte("\n"))
		unread := bytes.NewReader(lines)
		buffer := bufio.NewReader(unread)
		if header, err = textproto.NewReader(buffer).ReadMIMEHeader(); err != nil && !errors.Is(err, io.EOF) {
			return nil, nil, errors.New("a header is malformed; an empty line must separate the headers from the body")
		}
		content = lines[len(lines)-unread.Len()-buffer.Buffered():]
		if status/100 == 3 && header.Get("Location") != "" {
			if parseStatus(content) == 0 {
				return nil, nil, errors.New("it ends with a redirect; save it with curl -iL")
			}
			return newResponse(status, http.Header(header), nil), content, nil
		}
	}
	return newResponse(status, http.Header(header), content), nil, nil
}

// HasHeaders reports whether a sample begins with the status line of an HTTP response.
func HasHeaders(content []byte) bool { return parseStatus(text.OrBytes(content)) != 0 }

// parseStatus returns the code of the status line at the start of content, or 0 if there is none.
func parseStatus(content []byte) (status int) {
	if words := strings.Fields(string(content[:min(len(content), 20)])); len(words) > 1 && bytes.HasPrefix(content, []byte("HTTP/")) {
		status, _ = strconv.Atoi(words[1])
	}
	return status
}

// newResponse returns a response whose headers fit a saved body.
func newResponse(status int, header http.Header, body []byte) *http.Response {
	resp := &http.Response{StatusCode: status, Header: header, ContentLength: int64(len(body))}
	name, _, found := bytes.Cut(bytes.TrimLeft(body, "\ufeff\r\n"), []byte(":"))
	if header.Get("Content-Type") == "" && found && slices.Contains([]string{"", "data", "event", "id", "retry"}, string(name)) {
		header.Set("Content-Type", "text/event-stream")
	}
	header.Del("Content-Encoding") // curl --compressed keeps the header
	if bytes.HasPrefix(body, []byte("\x1f\x8b")) {
		header.Set("Content-Encoding", "gzip")
	} else if strings.HasPrefix(header.Get("Content-Type"), "text/event-stream") {
		body = slices.Concat(body, []byte("\n\n")) // editors remove the empty line that ends the last event
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp
}
